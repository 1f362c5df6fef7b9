---
# Patch and reboot the hosts of one cluster or many, one host at a time: the witnesses, all replicas, and last the primaries.
# So a patch that does harm shows before it reaches any primary. It stops at the first failure.
- name: Put the hosts in order
  hosts: "{{ cluster | default('all') }}"
  gather_facts: false
  any_errors_fatal: true
  timeout: "{{ step_seconds }}"
  vars_files: [vars/common.yml]
  tasks:
    - name: Ask raftctl  # noqa: run-once[task]
      run_once: true
      delegate_to: localhost
      connection: local
      check_mode: false
      vars:
        ansible_become: false
      block:
        - name: List the clusters
          ansible.builtin.command:
            argv: "{{ raftctl_command + ['-o', 'json', 'inventory'] }}"
          register: listed
          changed_when: false

        - name: Find their primaries
          ansible.builtin.command:
            argv: "{{ raftctl_command + ['-c', item.name, '-o', 'json', 'status'] }}"
          loop: "{{ (listed.stdout | from_json).clusters }}"
          loop_control:
            label: "{{ item.name }}"
          when: item.hosts | map(attribute='name') | intersect(ansible_play_hosts_all) | length > 0
          register: statuses
          changed_when: false
          failed_when: (statuses.stdout | default('{}', true) | from_json).primary | default(none) is not string

        - name: Queue the members
          ansible.builtin.add_host:
            name: "{{ item.name }}"
            groups: reboot_queue
            reboot_cluster: "{{ item.cluster }}"
            reboot_run: "{{ reboot_run | default('run-' ~ listed.start | regex_replace('[^0-9]', '')) }}"
          loop: "{{ queue | from_yaml or [] }}"
          loop_control:
            label: "{{ item.name }}"
          vars:
            queue: |
              {% for turn in ['witness', 'replica', 'primary'] %}
              {% for asked in statuses.results if asked.stdout is defined %}
              {% set primary = (asked.stdout | from_json).primary %}
              {% for host in asked.item.hosts if host.name in ansible_play_hosts_all %}
              {% if turn == ('witness' if host.role == 'witness' else 'primary' if host.name == primary else 'replica') %}
              - {{ {'name': host.name, 'cluster': asked.item.name} | to_json }}
              {% endif %}
              {% endfor %}
              {% endfor %}
              {% endfor %}
          changed_when: false

        - name: Show the order
          ansible.builtin.assert:
            that: groups.reboot_queue | default([]) | length > 0
            fail_msg: none of these hosts is a member of a cluster
            success_msg: >-
              {{ groups.reboot_queue | default([]) | join(', ') }}. If this run stops, continue it with
              -e reboot_run={{ hostvars[(groups.reboot_queue | default([inventory_hostname]))[0]].reboot_run | default('') }}

- name: Patch and reboot the hosts one by one
  hosts: reboot_queue
  become: true
  gather_facts: false
  serial: 1
  max_fail_percentage: 0
  timeout: "{{ step_seconds }}"
  vars_files: [vars/common.yml]
  vars:
    patch: true            # false: only reboot
    reboot_seconds: 3600   # from the command until SSH answers again. It includes the shutdown of mysqld
    mysql_unit: "{{ mysql_service }}"
    reboot_mark: /run/raftctl-rebooted  # names the run that has finished this machine, under any of its names
  tasks:
    - name: Find Python
      ansible.builtin.import_tasks: tasks/find_python.yml

    - name: Ask whether this run has finished the host
      ansible.builtin.command:
        argv: [grep, -qsxF, --, "{{ reboot_run }}", "{{ reboot_mark }}"]
      register: finished
      changed_when: false
      failed_when: finished.rc is not defined
      check_mode: false

    - name: Take its turn
      when: finished.rc != 0 and not ansible_check_mode
      block:
        - name: Patch and reboot
          ansible.builtin.include_tasks: tasks/reboot_member.yml
      rescue:
        - name: Say how to continue
          ansible.builtin.fail:
            msg: >-
              {{ inventory_hostname }} is not finished, and no later host was touched. Solve the problem above, and run this
              playbook again with -e reboot_run={{ reboot_run }}, which skips the finished hosts
