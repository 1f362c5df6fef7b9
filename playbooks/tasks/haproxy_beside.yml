---
# HAProxy has no `include`: only its command line names further files. RHEL's unit names conf.d; others get a drop-in.
- name: Read HAProxy's unit
  ansible.builtin.command:  # noqa: command-instead-of-module (the module does not show a unit's files)
    argv: [systemctl, cat, "{{ haproxy_service }}"]
  register: unit_read
  changed_when: false
  check_mode: false
  when: haproxy_service | length > 0

- name: Add a file, and let HAProxy read it
  vars:
    unit_text: "{{ unit_read.stdout | default('') | regex_replace('(?ms)^# /[^\\n]*/zz-raftctl\\.conf$.*?(?=^# /|\\Z)', '') }}"
    reads_conf_d: "{{ unit_text.splitlines() | reject('match', '#') | select('contains', haproxy_directory ~ '/conf.d') | list | length > 0 }}"
    added_directory: "{{ haproxy_directory }}/{{ 'conf.d' if reads_conf_d | bool else 'raftctl.d' }}"
    # It is read last, so that its `defaults` apply to no other file.
    added_file: "{{ added_directory }}/zz-raftctl-{{ generated.cluster }}.cfg"
    needs_drop_in: "{{ haproxy_service | length > 0 and not reads_conf_d | bool }}"
    drop_in_directory: "/etc/systemd/system/{{ haproxy_service | regex_replace('\\.service$', '') }}.service.d"
  block:
    - name: Create the directories
      ansible.builtin.file:
        path: "{{ item }}"
        state: directory
        mode: "0755"
      loop: "{{ [added_directory] + ([drop_in_directory] if needs_drop_in | bool else []) }}"

    # HAProxy accepts a second `bind` of a port, and would send its clients to either proxy.
    - name: Look for another file with these ports
      ansible.builtin.command:
        argv: [grep, -rlE, --include=*.cfg, "--exclude={{ added_file | basename }}", "{{ binds_port }}", "{{ haproxy_directory }}"]
      vars:
        # the port may be in use at another single address
        this_or_any: "(.*[[:space:],@])?([*]|0[.]0[.]0[.]0|[[]?::[]]?|{{ bind_address }})?"
        same_address: "{{ '.*' if bind_address in ('*', '0.0.0.0') or ':' in bind_address else this_or_any }}"
        binds_port: "^[[:space:]]*bind[[:space:]]{{ same_address }}:({{ haproxy_primary_port }}|{{ haproxy_replicas_port }})([^0-9]|$)"
      register: taken
      changed_when: false
      failed_when: false
      check_mode: false

    - name: Check that the ports are free
      ansible.builtin.assert:
        that: taken.rc != 0
        fail_msg: >-
          {{ taken.stdout_lines | join(', ') }} already binds port {{ haproxy_primary_port }} or {{ haproxy_replicas_port }}.
          Remove that proxy, or choose others with -e haproxy_primary_port=PORT -e haproxy_replicas_port=PORT
        quiet: true

    - name: Write the cluster's file
      ansible.builtin.copy:
        content: "{{ generated.configuration }}"
        dest: "{{ added_file }}"
        mode: "0644"
        validate: "haproxy -c -f {{ main_file | quote }} -f %s"
      notify: Reload HAProxy

    - name: Say how to load it
      ansible.builtin.debug:
        msg: "{{ main_file }} is unchanged. Start HAProxy with: -f {{ main_file }} -f {{ added_directory }}"
      when: haproxy_service | length == 0

    - name: Add the directory to the unit's commands
      ansible.builtin.copy:
        content: |
          # Written by raftctl's haproxy.yml: the unit's commands, with one more directory.
          [Service]
          ExecStartPre=
          ExecStart=
          ExecReload=
          {% for line in unit_text.splitlines() | select('match', 'Exec(StartPre|Start|Reload)=') %}
          {{ line }}{{ ' -f "' ~ added_directory ~ '"' if line is search('haproxy .*-f ') else '' }}
          {% endfor %}
        dest: "{{ drop_in_directory }}/zz-raftctl.conf"
        mode: "0644"
      register: drop_in
      when: needs_drop_in | bool

    - name: Ask whether the running HAProxy reads the directory
      ansible.builtin.shell:
        cmd: grep -qF -- {{ added_directory | quote }} "/proc/$(systemctl show --property=MainPID --value {{ haproxy_service | quote }})/cmdline"
      register: reads_it
      changed_when: false
      failed_when: false
      check_mode: false
      when: needs_drop_in | bool

    - name: Load the new commands
      when: needs_drop_in | bool and (drop_in is changed or reads_it.rc != 0)
      block:
        - name: Restart HAProxy once, because a reload keeps the old command line
          ansible.builtin.systemd_service:
            name: "{{ haproxy_service }}"
            daemon_reload: true
            state: "{{ 'started' if reads_it.rc == 0 else 'restarted' }}"
      rescue:
        - name: Remove the cluster's file
          ansible.builtin.file:
            path: "{{ added_file }}"
            state: absent

        - name: Start HAProxy without it
          ansible.builtin.shell:
            cmd: systemctl reset-failed {{ haproxy_service | quote }}; systemctl restart {{ haproxy_service | quote }}  # noqa: command-instead-of-module
          changed_when: true

        - name: Report the failure
          ansible.builtin.fail:
            msg: >-
              HAProxy does not start with {{ added_file }}, and runs without it again. See
              `journalctl -u {{ haproxy_service }}`: port {{ haproxy_primary_port }} or {{ haproxy_replicas_port }} may be in use
