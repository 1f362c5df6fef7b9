---
# Ansible shows a command's output only at its end. So the progress goes to a file, where the DBA can follow it.
- name: Create a file for the progress of the bootstrap
  ansible.builtin.tempfile:
    prefix: raftctl-bootstrap-
    suffix: .log
  register: bootstrap_log
  changed_when: false

- name: Run raftctl bootstrap
  when: not ansible_check_mode
  block:
    - name: Bootstrap; to watch it, run tail -f {{ bootstrap_log.path | default('') }}
      ansible.builtin.command:
        argv: "{{ into_log + raftctl_command + raftctl_cluster + ['-o', 'json', 'bootstrap', '--yes'] + way_back }}"
      vars:
        way_back: "{{ ['--keep-way-back'] if keep_way_back | bool else [] }}"
        into_log: [sh, -c, '"$@" < /dev/null 2> "$0" || { code=$?; cat "$0" >&2; exit $code; }', "{{ bootstrap_log.path }}"]
      timeout: "{{ bootstrap_seconds }}"
      register: bootstrap
      changed_when: bootstrap.rc == 0 and (bootstrap.stdout | from_json).changed | length > 0

    - name: Remove the file
      ansible.builtin.file:
        path: "{{ bootstrap_log.path }}"
        state: absent
      changed_when: false

    - name: Show what changed
      ansible.builtin.debug:
        msg: "{{ (bootstrap.stdout | from_json).changed }}"
