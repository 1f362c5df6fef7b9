<?php
// An application on PDO that connects for each request. run.py describes its input and output.

function open(string $dsn, string $user, string $password): PDO
{
    // documented settings
    ini_set('mysqlnd.net_read_timeout', '60');
    $db = new PDO($dsn, $user, $password, [PDO::ATTR_TIMEOUT => 15, PDO::ATTR_PERSISTENT => false]);
    // end
    return $db;
}

function transact(array $env, int $id): string
{
    $stage = 'connect';
    try {
        $db = open("mysql:host=$env[DB_HOST];port=$env[DB_PORT];dbname=$env[DB_NAME]", $env['DB_USER'], $env['DB_PASSWORD']);
        $stage = 'begin';
        $db->beginTransaction();
        $stage = 'statement';
        $db->exec("INSERT INTO $env[DB_TABLE] VALUES ($id)");
        $server = $db->query('SELECT @@server_id')->fetchColumn();
        $stage = 'commit';
        $db->commit();
        return "done $server";
    } catch (PDOException $error) {
        return "$stage " . ($error->errorInfo[1] ?? $error->getCode());
    }
}

function serve(array $env, int $id): void
{
    do {
        $began = hrtime(true);
        $outcome = transact($env, $id);
        printf("%d %d %d %s\n", $began, hrtime(true), $id, $outcome);
        $id += $env['CLIENTS'];
        [$input, $none] = [[STDIN], null];
    } while (!stream_select($input, $none, $none, 0, random_int(0, 2000 * $env['THINK_MS'])));
}

ini_set('display_errors', 'stderr');
for ($client = 0; $client < getenv('CLIENTS'); $client++) {
    if (pcntl_fork() === 0) {
        serve(getenv(), $client);
        exit;
    }
}
$failed = 0;
while (pcntl_wait($status) > 0) {
    $failed |= $status !== 0;
}
exit($failed);
