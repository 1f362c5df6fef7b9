---
# Bring MySQL's unit into `unit_state`: started or stopped. systemd may wait for ever for either, so the playbook asks for the
# change and then watches it. If the time runs out, systemd goes on: nothing interrupts a crash recovery or a shutdown.
- name: Tell systemd that MySQL must be {{ unit_state }}
  ansible.builtin.systemd_service:
    name: "{{ mysql_unit }}"
    state: "{{ unit_state }}"
    no_block: true

- name: Watch the unit
  when: not ansible_check_mode
  vars:
    unit_shown: "{{ dict(unit_watched.stdout_lines | map('split', '=', 1)) }}"
  block:
    - name: Wait until MySQL has {{ unit_state }}
      ansible.builtin.command:
        argv: [sh, -s, "{{ mysql_unit }}", "{{ unit_state }}", "{{ mysql_wait_seconds | int }}", "{{ mysql_still_seconds | int }}"]
        stdin: "{{ lookup('file', 'watch_unit.sh') }}"
      register: unit_watched
      timeout: 0
      changed_when: false
      failed_when: unit_watched.rc != 0 or (unit_shown.ActiveState == 'active') != (unit_state == 'started')
  rescue:
    - name: Read the unit's journal
      ansible.builtin.command:
        argv: [journalctl, --no-pager, --lines=20, "--unit={{ mysql_unit }}"]
      register: unit_journal
      changed_when: false
      failed_when: false

    - name: Say what the unit does
      ansible.builtin.fail:
        msg:
          - "{{ mysql_unit }} has not {{ unit_state }}: {{ unit_watched.stdout_lines | default([]) | join(', ') }}"
          - MySQL's error log says why. If it only needs more time, wait and run this playbook again, or set a larger mysql_wait_seconds
          - "{{ unit_journal.stdout_lines | default([]) }}"
