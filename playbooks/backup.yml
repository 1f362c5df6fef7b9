---
# Make a physical backup from a replica. CLONE LOCAL copies the data directory while it is in use. Then a separate mysqld
# starts on the copy, which makes it consistent and proves that it starts. After a check of every table, the copy is packed.
#
# mysqld's user can write in the directory of the copy. So only that user works there, never root: a planted link then leads
# only to places that this user can reach anyway. Root keeps the archives in its own directory.
#
# docs/reference/backups.md says how to restore it. MySQL must have the same version.
- name: Choose a replica
  hosts: localhost
  connection: local
  gather_facts: false
  timeout: "{{ step_seconds }}"
  vars_files: [vars/common.yml]
  vars:
    ansible_become: false
  tasks:
    - name: Read the cluster's status
      ansible.builtin.command:
        argv: "{{ raftctl_command + raftctl_cluster + ['-o', 'json', 'status'] }}"
      register: status
      changed_when: false

    - name: Find the working replicas, least lag first
      ansible.builtin.set_fact:
        backup_candidates: >-
          {{ (status.stdout | from_json).members | selectattr('role', 'ne', 'witness')
             | selectattr('mysql.state', 'equalto', 'replica') | rejectattr('mysql.lag_seconds', 'none')
             | sort(attribute='mysql.lag_seconds') | map(attribute='name') }}

    - name: Check that there is one
      ansible.builtin.assert:
        that: backup_candidates | length > 0
        fail_msg: "no working replica: see raftctl status"

    - name: Choose the replica to back up
      ansible.builtin.add_host:
        name: "{{ backup_from | default(backup_candidates | first) }}"
        groups: backup_now
      changed_when: false

- name: Back up
  hosts: backup_now
  become: "{{ backup_become | default(true) }}"
  gather_facts: false
  timeout: "{{ step_seconds }}"
  vars_files: [vars/common.yml]
  vars:
    backup_parent: /var/lib/mysql-keyring    # AppArmor and SELinux let mysqld write there, and it is outside secure_file_priv
    backup_archives: /var/backups/mysql
    backup_keep: 7                           # archives to keep; older ones are deleted once the new one is complete
    backup_owner: "{{ mysql_found.user or 'mysql' }}"  # mysqld's user
    backup_as_owner: "{{ ['runuser', '-u', backup_owner, '--'] if backup_become | default(true) else [] }}"
    backup_step_seconds: 86400               # time limit of each long step: copy, check, pack, delete
    backup_programs: "{{ mysql_found }}"     # the paths of mysql, mysqladmin, mysqlcheck and mysqld
    backup_start_seconds: "{{ backup_step_seconds }}"  # the mysqld on the copy begins with a crash recovery
    backup_mysqld_options: []                # further options for the mysqld on the copy
    backup_raftctl: [/opt/raftctl/raftctl]   # on the host
    emptied: "{{ completed.stdout_lines | default([]) }}"
    ending: "{{ '.incomplete' if emptied else '' }}.tar.gz"  # an archive only ever displaces older ones with its own ending
    copy_socket: "{{ backup_work }}/copy.sock"
    to_copy: ["--no-defaults", "--host=localhost", "--socket={{ copy_socket }}", "--user={{ mysql_admin }}"]
    to_member: "{{ [backup_programs.mysql] + mysql_command[1:] + ['--raw'] }}"
    member: "{{ dict(member_settings.stdout_lines | select('search', '\t') | map('split', '\t', 1)) }}"
    has_keyring: "{{ 'KEYRING' in member or 'Component_name' in member }}"
    # What the data was created with: no mysqld starts on it with other values. CLONE puts all files into one directory, so
    # the copy must not get the member's directories for data, undo and redo files. It would write to the member's files.
    data_options:
      - "--lower-case-table-names={{ member.lower_case_table_names | default(0) }}"
      - "--innodb-page-size={{ member.innodb_page_size | default(16384) }}"
      - "--innodb-data-file-path={{ member.innodb_data_file_path | default('ibdata1:12M:autoextend') | regex_replace('[^;]*/', '') }}"
    host_options: "{{ member.items() | selectattr(0, 'in', passed_on) | selectattr(1) | map('join', '=') | map('regex_replace', '^', '--loose-') }}"
    plugin_options:
      - "{{ '--plugin-load=' ~ member.FTPARSER if 'FTPARSER' in member else '' }}"
      - "{{ '--early-plugin-load=' ~ member.KEYRING if 'KEYRING' in member else '' }}"
      - "{{ '--keyring-file-data=' ~ backup_work ~ '/keyring/keys' if 'keyring_file_data' in member else '' }}"
      - "{{ '--plugin-dir=' ~ backup_work ~ '/keyring/plugin' if has_keyring | bool else '' }}"
    copy_options: "{{ data_options + host_options + plugin_options | select | list + backup_mysqld_options }}"
    passed_on:
      [basedir, plugin_dir, lc_messages_dir, character_sets_dir, innodb_use_native_aio, mecab_rc_file, keyring_vault_config, keyring_okv_conf_dir]
  tasks:
    - name: Check how many archives to keep
      ansible.builtin.assert:
        that: backup_keep | string is match('[1-9][0-9]*$')
        fail_msg: "backup_keep is the number of archives to keep, at least 1"
        quiet: true

    - name: Find MySQL
      ansible.builtin.import_tasks: tasks/find_mysql.yml

    - name: Log in to MySQL
      ansible.builtin.import_tasks: tasks/log_in.yml
      vars:
        mysql_client: "{{ to_member }}"

    - name: Name the backup after the current time
      ansible.builtin.set_fact:
        backup_name: "{{ inventory_hostname[:200] }}-{{ now(utc=true, fmt='%Y%m%dT%H%M%SZ') }}"

    - name: Set the directory of the copy
      ansible.builtin.set_fact:
        backup_work: "{{ backup_parent }}/{{ backup_name[-48:] }}"  # the path of a socket has at most 107 bytes

    - name: Create the directory for the archives
      ansible.builtin.file:
        path: "{{ backup_archives }}"
        state: directory
        owner: root
        mode: "0700"

    - name: Create the directory for copies, which only packages bring along
      ansible.builtin.command:
        argv: [sh, -ec, "{{ script }}", sh, "{{ backup_owner }}", "{{ backup_parent }}"]
        creates: "{{ backup_parent }}"
      vars:
        script: install -d -m 0750 -o "$1" "$2"; restorecon "$2" 2>/dev/null || true  # only hosts with SELinux have it

    - name: Say how long it may take
      ansible.builtin.debug:
        msg: >-
          Copying, checking and packing print nothing, and may take {{ backup_step_seconds }} s each. To watch them, run
          `du -sh {{ backup_work }} {{ backup_archives }}` on {{ inventory_hostname }}

    - name: Create the directory for the copy
      ansible.builtin.command:
        argv: "{{ backup_as_owner + ['mkdir', '-m', '0700', backup_work] }}"
      changed_when: true

    - name: Copy, check, pack
      block:
        - name: Copy and check
          block:
            - name: Read the settings that the copy needs
              ansible.builtin.command:
                argv: "{{ to_member + ['--execute=' ~ statements] }}"
                stdin: "{{ mysql_login }}"
              vars:
                statements: >-
                  SELECT VARIABLE_NAME, VARIABLE_VALUE FROM performance_schema.global_variables WHERE VARIABLE_NAME IN
                  ('lower_case_table_names', 'innodb_page_size', 'innodb_data_file_path', 'datadir', 'keyring_file_data',
                  '{{ passed_on | join("', '") }}');
                  SELECT PLUGIN_TYPE, GROUP_CONCAT(PLUGIN_LIBRARY SEPARATOR ';') FROM information_schema.PLUGINS
                  WHERE PLUGIN_TYPE IN ('KEYRING', 'FTPARSER') AND PLUGIN_STATUS = 'ACTIVE' AND PLUGIN_LIBRARY IS NOT NULL
                  GROUP BY PLUGIN_TYPE;
                  SELECT STATUS_KEY, STATUS_VALUE FROM performance_schema.keyring_component_status
                  WHERE STATUS_KEY IN ('Component_name', 'Data_file')
              no_log: "{{ 'password' in mysql_login }}"
              register: member_settings
              changed_when: false

            - name: Copy the data directory
              ansible.builtin.command:
                argv: "{{ to_member + ['--execute=' ~ statement] }}"
                stdin: "{{ mysql_login }}"
              vars:
                statement: CLONE LOCAL DATA DIRECTORY = '{{ backup_work | replace("'", "''") }}/data'
              no_log: "{{ 'password' in mysql_login }}"
              changed_when: true
              timeout: "{{ backup_step_seconds }}"

            - name: Count the tables that CLONE has left empty
              ansible.builtin.command:
                argv: "{{ to_member + ['--execute=' ~ statement] }}"
                stdin: "{{ mysql_login }}"
              vars:
                statement: >-
                  SELECT COUNT(*) FROM information_schema.TABLES WHERE (TABLE_SCHEMA, ENGINE) <> ('mysql', 'CSV')
                  AND ENGINE NOT IN ('InnoDB', 'PERFORMANCE_SCHEMA', 'MEMORY', 'BLACKHOLE', 'FEDERATED')
              no_log: "{{ 'password' in mysql_login }}"
              register: other_engines
              changed_when: false

            - name: Add their rows, under a brief lock on only these tables
              ansible.builtin.command:
                argv: "{{ backup_raftctl + ['controller', 'complete-clone', '--config', raftctl_directory ~ '/controller.yaml', backup_work] }}"
              register: completed
              changed_when: true
              timeout: "{{ backup_step_seconds }}"
              when: other_engines.stdout | int > 0

            - name: Give the copy a keyring of its own
              ansible.builtin.command:
                argv: "{{ backup_as_owner + ['sh', '-s', '--', backup_work, member.datadir, member.plugin_dir, key_file] }}"
                stdin: "{{ lookup('file', 'lend_keyring.sh') }}"
              vars:
                key_file: "{{ member.keyring_file_data | default(member.Data_file) | default('') }}"
              changed_when: true
              when: has_keyring | bool

            - name: Start a separate mysqld on the copy, without network
              ansible.builtin.command:
                argv: "{{ backup_as_owner + [backup_programs.mysqld] + options + copy_options }}"
              vars:
                options:
                  - "--no-defaults"
                  - "--user={{ backup_owner }}"
                  - "--datadir={{ backup_work }}/data"
                  - "--socket={{ copy_socket }}"
                  - "--pid-file={{ backup_work }}/copy.pid"
                  - "--log-error={{ backup_work }}/copy.log"
                  - "--daemonize"
                  - "--skip-networking"
                  - "--skip-grant-tables"  # needs no authentication plugin. Only mysqld's user and root reach the socket
                  - "--mysqlx=OFF"
                  - "--secure-file-priv=NULL"
                  - "--skip-log-bin"
                  - "--skip-replica-start"
                  - "--super-read-only=ON"
              changed_when: true
              timeout: "{{ backup_start_seconds }}"

            - name: Check every table
              ansible.builtin.command:
                argv: "{{ [backup_programs.mysqlcheck] + to_copy + ['--check', '--all-databases', '--silent'] }}"
              timeout: "{{ backup_step_seconds }}"
              register: checked
              changed_when: false
              failed_when: checked.rc != 0 or checked.stdout | trim | length > 0

            - name: Read which transactions it has
              ansible.builtin.command:
                argv: "{{ [backup_programs.mysql] + to_copy + ['-BNre', 'SELECT @@GLOBAL.gtid_executed'] }}"
              register: executed
              changed_when: false
          rescue:
            - name: Read the log of the separate mysqld
              ansible.builtin.command:
                argv: "{{ backup_as_owner + ['grep', '-s', '-m', '20', '-F', '[ERROR]', backup_work + '/copy.log'] }}"
              register: copy_log
              changed_when: false
              failed_when: false

            - name: Say why the backup failed  # no_log hides the error of a task that has the password
              ansible.builtin.fail:
                msg: "{{ [cause.msg | default(''), cause.stderr | default(''), copy_log.stdout | default('')] | select | join(' ') }}"
              vars:
                cause: "{{ ansible_failed_result }}"
          always:
            - name: Stop the separate mysqld
              ansible.builtin.command:
                argv: "{{ [backup_programs.mysqladmin] + to_copy + ['shutdown'] }}"
                removes: "{{ copy_socket }}"
              timeout: "{{ backup_start_seconds }}"
              register: ended
              changed_when: ended.rc == 0
              failed_when: false

        - name: Wait until it has stopped
          ansible.builtin.wait_for:
            path: "{{ backup_work }}/copy.pid"
            state: absent
            timeout: "{{ backup_start_seconds if ended is changed else 300 }}"  # a crash leaves the file
          timeout: "{{ backup_step_seconds }}"

        - name: Describe the backup in a file
          ansible.builtin.command:
            argv: "{{ backup_as_owner + ['dd', 'status=none', 'conv=excl', 'of=' + backup_work + '/data/raftctl-backup.json'] }}"
            stdin: "{{ description | to_nice_json }}"
          vars:
            description:
              member: "{{ inventory_hostname }}"
              name: "{{ backup_name }}"
              gtid_executed: "{{ executed.stdout | replace('\n', '') }}"
              mysqld_options: "{{ data_options }}"
              lacks_rows_of: "{{ emptied }}"
              needs_keyring: "{{ has_keyring | bool }}"
          changed_when: true

        - name: Pack the copy under a temporary name
          ansible.builtin.command:
            argv: "{{ into_archive + backup_as_owner + ['tar', '-C', backup_work + '/data', '-cz'] + left_out + ['.'] }}"
            creates: "{{ backup_archives }}/{{ backup_name }}{{ ending }}"
          vars:
            into_archive: [sh, -c, 'set -C; umask 077; exec "$@" > "$0"', "{{ backup_archives }}/{{ backup_name }}.part"]
            left_out: [--exclude=./mysqld.my, --exclude=./component_keyring_*.cnf]
          timeout: "{{ backup_step_seconds }}"

        - name: Rename the complete archive
          ansible.builtin.command:
            argv: [mv, "{{ backup_archives }}/{{ backup_name }}.part", "{{ backup_archives }}/{{ backup_name }}{{ ending }}"]
            creates: "{{ backup_archives }}/{{ backup_name }}{{ ending }}"
      always:
        # A failed backup must not fill the disk. The directory stays then: it has the log of the separate mysqld.
        - name: Remove an incomplete archive
          ansible.builtin.file:
            path: "{{ backup_archives }}/{{ backup_name }}.part"
            state: absent

        - name: Remove the copied data
          ansible.builtin.command:
            argv: "{{ backup_as_owner + ['rm', '-rf', backup_work + '/data', backup_work + '/keyring', backup_work + '/keys'] }}"
          timeout: "{{ backup_step_seconds }}"
          changed_when: true

    - name: Remove the directory of the copy
      ansible.builtin.command:
        argv: "{{ backup_as_owner + ['rm', '-r', backup_work] }}"
      changed_when: true

    - name: Find the archives
      ansible.builtin.find:
        paths: "{{ backup_archives }}"
        patterns: "{{ inventory_hostname[:200] }}-????????T??????Z{{ ending }}"  # other hosts may share the directory
      register: archives

    - name: Delete old archives
      ansible.builtin.file:
        path: "{{ item.path }}"
        state: absent
      loop: "{{ (archives.files | sort(attribute='mtime', reverse=true))[backup_keep | int :] }}"
      loop_control:
        label: "{{ item.path | basename }}"

    - name: Check that the archive has all rows
      ansible.builtin.assert:
        that: emptied | length == 0
        fail_msg: >-
          {{ backup_archives }}/{{ backup_name }}{{ ending }} is stored, but lacks the rows of {{ emptied | join(', ') }}. Convert
          these tables to InnoDB. {{ completed.stderr | default('') }}

    - name: Show the result
      ansible.builtin.debug:
        msg: "{{ backup_archives }}/{{ backup_name }}{{ ending }} holds {{ executed.stdout | replace('\n', '') }}"
