---
# What all playbooks share. Change a value with -e NAME=VALUE.

# Time limits. A task that exceeds its limit fails.
step_seconds: 300          # each task without a limit of its own
package_seconds: 3600      # installing or upgrading packages
mysql_wait_seconds: 0      # a start or stop of MySQL; 0: as long as it advances
mysql_still_seconds: 3600  # a start or stop that does not advance
bootstrap_seconds: 0       # `raftctl bootstrap`; 0: as long as it advances
first_health_retries: 60   # checks of the cluster's health, after which only a member that catches up is waited for

keep_way_back: false  # true: `raftctl bootstrap` leaves the cluster version as it is, so that you can roll back

raftctl_command: [raftctl, -i, "{{ ansible_inventory_sources[0] }}"]
raftctl_cluster: "{{ ['-c', cluster] if cluster is defined else [] }}"
raftctl_directory: "{{ raftctl_dir | default('/var/lib/raftctl') }}"
# In an INI inventory, `raftctl` may be a string of JSON.
raftctl_settings: "{{ (raftctl | from_yaml if raftctl | default(none) is string else raftctl | default(none)) or {} }}"
mysql_settings: "{{ raftctl_settings.mysql | default({}, true) }}"
has_mysql: "{{ raftctl_role | default('data') != 'witness' }}"

# These need tasks/packages.yml.
is_rhel_8: "{{ ansible_facts.pkg_mgr == 'dnf' and ansible_facts.distribution_major_version == '8' }}"
package_result: "{{ package_by_dnf if is_rhel_8 else package_by_module }}"

# These need tasks/read_status.yml.
cluster_status: "{{ status.stdout | from_json }}"
cluster_servers: "{{ cluster_status.members | selectattr('mysql') | selectattr('mysql.version') }}"
mysql_versions: >-
  {{ dict(cluster_servers | map(attribute='name') | zip(cluster_servers | map(attribute='mysql.version') | map('regex_search', '[0-9.]+'))) }}

# These need tasks/find_mysql.yml.
mysql_found: "{{ dict(mysql_search.stdout_lines | map('split', '=', 1)) }}"
mysql_service: "{{ raftctl_mysql_service | default(mysql_found.service) }}"
mysql_socket: "{{ raftctl_mysql_socket | default(mysql_found.socket) }}"
mysql_command:
  - "{{ mysql_found.mysql }}"
  # ~/.my.cnf would override the password, so it counts only if there is none.
  - "--defaults{{ '' if 'password' in mysql_login else '-extra' }}-file=/dev/stdin"
  - --host=localhost
  - "--socket={{ mysql_socket }}"
  - "--user={{ mysql_admin }}"
  - --connect-timeout=30
  - --batch
  - --skip-column-names

mysql_admin: "{{ mysql_settings.admin_user | default('root', true) }}"
mysql_password_source: >-
  {{ 'variable' if mysql_admin_password | default('') | string != ''
     else 'environment' if query('env', 'RAFTCTL_MYSQL_PASSWORD', default=false)[0] is string
     else 'file' if mysql_settings.admin_password_file | default('')
     else 'none' }}
# An option file for MySQL's programs. They read it from stdin, so no process list shows the password.
# Ansible logs stdin: a task that uses this needs `no_log`.
mysql_login: |
  [client]
  {% set secret = mysql_admin_password | string if mysql_password_source == 'variable'
     else lookup('env', 'RAFTCTL_MYSQL_PASSWORD') if mysql_password_source == 'environment'
     else lookup('file', mysql_settings.admin_password_file, rstrip=false) | regex_replace('^\ufeff|[\r\n][\r\n\t ]*$', '') if mysql_password_source == 'file'
     else '' %}
  {% if secret != '' %}
  password={{ secret | to_json(ensure_ascii=false) }}
  {% endif %}
