---
# Try the DBA's login before anything changes, and say why it fails: `no_log` hides the errors of later tasks.
- name: Check the password file
  when: mysql_password_source == 'file'
  block:
    - name: Read the mode of the password file
      ansible.builtin.stat:
        path: "{{ mysql_settings.admin_password_file }}"
        follow: true
        get_checksum: false
      delegate_to: localhost
      connection: local
      vars:
        ansible_become: false
      register: password_file

    - name: Check that only its owner can read it
      ansible.builtin.assert:
        that: password_file.stat.readable | default(false) and password_file.stat.mode.endswith('00')
        fail_msg: >-
          {{ mysql_settings.admin_password_file }} (mysql.admin_password_file):
          {{ 'other users can read this password. Run chmod 600 on it' if password_file.stat.readable | default(false)
             else 'cannot read it on the machine that runs the playbook' }}
        quiet: true

- name: Log in to MySQL
  ansible.builtin.command:
    argv: "{{ mysql_client | default(mysql_command) + ['--execute=SELECT 1'] }}"
    stdin: "{{ mysql_login }}"
  no_log: "{{ 'password' in mysql_login }}"
  register: logged_in
  changed_when: false
  failed_when: false
  check_mode: false

- name: Check the login
  ansible.builtin.assert:
    that: logged_in.rc | default(1) == 0
    fail_msg: >-
      cannot log in as {{ mysql_admin }} at {{ mysql_socket }} with {{ mysql_client | default(mysql_command) | first }}:
      {{ logged_in.stderr | default('') or logged_in.msg | default('') }}.
      {{ 'Set the password in RAFTCTL_MYSQL_PASSWORD or mysql.admin_password_file' if 'Access denied' in logged_in.stderr | default('')
         else 'Check that MySQL runs and that its client is installed. raftctl_mysql_socket names another socket' }}
    quiet: true
