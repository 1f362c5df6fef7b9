---
# Set up HAProxy with the configuration of `raftctl generate haproxy`. If the host has a haproxy.cfg of its own, that
# file stays as it is, and the cluster gets a file beside it.
- name: Set up HAProxy
  hosts: "{{ haproxy_hosts | default('haproxy') }}"
  become: "{{ haproxy_become | default(true) }}"
  gather_facts: false
  timeout: "{{ step_seconds }}"
  vars_files: [vars/common.yml]
  vars:
    haproxy_package: haproxy                 # "" if it is already installed
    haproxy_service: haproxy.service         # "" if something else starts it
    haproxy_directory: /etc/haproxy
    haproxy_selinux: true                    # false: leave SELinux's boolean haproxy_connect_any alone
    haproxy_bind: "*"
    haproxy_primary_port: 6446
    haproxy_replicas_port: 6447
    haproxy_replica_lag_max: 10s             # replicas with more lag get no reads
    # Each HAProxy sends one request per interval to each controller. All together, they may send 50 per second.
    # "" takes the defaults of `generate haproxy`. Health checks need 2 s for their TLS handshake on a busy host.
    haproxy_interval: "{{ '' if least_ms | int <= 500 else [least_ms | int, 0 if runs_script | bool else 2000] | max }}"
    haproxy_authority: "{{ generated.authority.source }}"
    least_ms: "{{ 20 * (query('inventory_hostnames', haproxy_hosts | default('haproxy')) | length) }}"
    runs_script: "{{ about.stdout | default('') is search('(?s)^HAProxy version (2[.][6-9]|[3-9]).*[+]LUA') }}"
  tasks:
    - name: Find Python
      ansible.builtin.import_tasks: tasks/find_python.yml

    - name: Install the package
      ansible.builtin.import_tasks: tasks/packages.yml
      vars:
        package_names: "{{ haproxy_package }}"
      when: haproxy_package | length > 0

    - name: Ask HAProxy what it can do
      ansible.builtin.command:
        argv: [haproxy, -vv]
      register: about
      changed_when: false
      failed_when: false  # with --check, it may not be installed yet
      check_mode: false

    - name: Generate the configuration
      ansible.builtin.command:
        argv: "{{ raftctl_command + raftctl_cluster + ['-i', item, 'generate', 'haproxy', '-o', 'json'] + flags + timing + fallback }}"
      vars:
        fallback: "{{ [] if runs_script | bool else ['--health-checks'] }}"
        unit: "{{ 'ms' if (haproxy_interval | string).isdigit() else '' }}"
        timing: "{{ ['--interval=' ~ haproxy_interval ~ unit] if haproxy_interval else [] }}"
        flags:
          - "--bind={{ haproxy_bind }}"
          - "--primary-port={{ haproxy_primary_port }}"
          - "--replicas-port={{ haproxy_replicas_port }}"
          - "--max-lag={{ haproxy_replica_lag_max }}"
          - "--zone={{ haproxy_zone | default('') }}"  # a variable of each host: the zone whose replicas get its reads
          - "--directory={{ haproxy_directory }}"
      loop: "{{ ansible_inventory_sources }}"  # one of them has the cluster
      register: generating
      delegate_to: localhost
      become: false
      changed_when: false
      failed_when: false
      check_mode: false

    - name: Stop if that has failed
      ansible.builtin.fail:
        msg: "{{ generating.results | map(attribute='stderr', default='') | select | join('\n') or generating.results[0].msg }}"
      when: generating.results | selectattr('rc', 'eq', 0) | list | length == 0

    - name: Take the result
      ansible.builtin.set_fact:
        generated: "{{ (generating.results | selectattr('rc', 'eq', 0) | first).stdout | from_json }}"
        main_file: "{{ haproxy_directory }}/haproxy.cfg"

    # SELinux lets HAProxy use only the ports of web servers: it could neither listen on its ports nor reach MySQL.
    - name: Ask SELinux whether HAProxy may use any port
      ansible.builtin.command:
        argv: [getsebool, haproxy_connect_any]
      register: selinux_boolean
      changed_when: false
      failed_when: false  # SELinux is disabled or not installed
      check_mode: false
      when: haproxy_selinux | bool and haproxy_service | length > 0

    - name: Allow it, also after a reboot
      ansible.builtin.command:
        argv: [setsebool, -P, haproxy_connect_any, "on"]
      changed_when: true
      when: selinux_boolean.stdout | default('') is search('--> off')

    - name: Copy the CA certificate and the script
      ansible.builtin.copy:
        src: "{{ item.src }}"
        dest: "{{ item.dest }}"
        mode: "0644"
      loop:
        - {src: "{{ haproxy_authority }}", dest: "{{ generated.authority.path }}"}
        - {src: "{{ generated.script.source }}", dest: "{{ generated.script.path }}"}
      notify: Reload HAProxy

    - name: Look for haproxy.cfg
      ansible.builtin.stat:
        path: "{{ main_file }}"
        follow: true
      register: main_stat

    - name: Read haproxy.cfg
      ansible.builtin.slurp:
        src: "{{ main_file }}"
      register: main_read
      no_log: true  # it may have passwords
      when: main_stat.stat.exists

    # It does if there is none, or if it wrote the file for this cluster and nobody has added a proxy.
    - name: Decide whether this playbook owns haproxy.cfg
      ansible.builtin.set_fact:
        owns_main_file: >-
          {{ not main_stat.stat.exists or (('/raftctl-' ~ generated.cluster ~ '.crt') in text and not proxies | difference(own)) }}
      vars:
        text: "{{ main_read.content | default('') | b64decode }}"
        proxies: "{{ text | regex_findall('(?m)^\\s*(?:listen|frontend|backend)\\s+(\\S+)') }}"
        own: ["{{ generated.cluster }}-primary", "{{ generated.cluster }}-replicas", "{{ generated.cluster }}-controllers"]

    - name: Look for HAProxy's user
      ansible.builtin.command:
        argv: [getent, passwd, haproxy]
      register: own_user
      changed_when: false
      failed_when: false
      check_mode: false
      when: owns_main_file | bool and haproxy_service | length > 0

    - name: Write haproxy.cfg
      ansible.builtin.copy:
        content: |
          {% if haproxy_service | length > 0 %}
          global
              log /dev/log local0 notice
          {% if own_user.rc == 0 %}
              user haproxy
              group haproxy
          {% endif %}

          {% endif %}
          {% if not runs_script | bool %}
          global
              hard-stop-after 10m

          {% endif %}
          {{ generated.configuration }}
        dest: "{{ main_file }}"
        mode: "0644"
        backup: true
        validate: haproxy -c -f %s
      notify: Reload HAProxy
      when: owns_main_file | bool

    - name: Add the cluster beside the host's own configuration
      ansible.builtin.include_tasks: tasks/haproxy_beside.yml
      when: not owns_main_file | bool

    - name: Start HAProxy now and at boot
      ansible.builtin.systemd_service:
        name: "{{ haproxy_service }}"
        enabled: true
        state: started
      when: haproxy_service | length > 0

  handlers:
    - name: Reload HAProxy
      ansible.builtin.systemd_service:
        name: "{{ haproxy_service }}"
        state: reloaded
      when: haproxy_service | length > 0
