---
# Runs between two hosts: the next host is upgraded only once the cluster is healthy again. Backups do not count.
- name: Wait until the cluster is healthy
  delegate_to: localhost
  connection: local
  vars:
    ansible_become: false
  block:
    - name: Check the cluster's health
      ansible.builtin.command:
        argv: "{{ raftctl_command + raftctl_cluster + ['check', 'availability'] }}"
      register: first_check
      changed_when: false
      failed_when: first_check.stdout | default('') == ''

    - name: Say what the playbook waits for
      ansible.builtin.debug:
        msg: "{{ first_check.stdout_lines }}"
      when: first_check.rc != 0

    - name: Wait until the cluster is healthy
      ansible.builtin.command:
        argv: "{{ raftctl_command + raftctl_cluster + ['check', 'availability'] }}"
      register: check
      until: check.rc == 0
      retries: "{{ health_retries | default(first_health_retries) }}"
      delay: 2
      changed_when: false
      when: first_check.rc != 0
      failed_when: check.rc != 0 and health_retries is defined

    - name: Give a backlog or a copy its time
      when: check.rc | default(0) != 0
      block:
        - name: Wait while a member catches up; `raftctl status` shows how far it is
          ansible.builtin.command:
            argv: "{{ raftctl_command + raftctl_cluster + ['-o', 'json', 'status'] }}"
          register: catching_up
          vars:
            told: "{{ catching_up.stdout | default('{}', true) | from_json }}"
            behind: >-
              {{ told.issues | default([]) | selectattr('code', 'in', ['joining', 'rebuilding', 'replica-lagging'])
                 | map(attribute='member') | list }}
          until: >-
            told.members | default([]) | selectattr('name', 'in', behind) | map(attribute='mysql') | select
            | map(attribute='still_seconds', default='') | select('number') | select('lt', 120) | list | length == 0
          retries: 1000000
          delay: 10
          changed_when: false
          failed_when: false

        - name: Require that the cluster is healthy
          ansible.builtin.command:
            argv: "{{ raftctl_command + raftctl_cluster + ['check', 'availability'] }}"
          register: last_check
          until: last_check.rc == 0
          retries: "{{ 60 if catching_up.attempts > 1 else 1 }}"
          delay: 2
          changed_when: false
