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
    # haproxy_bind: the address on which it listens, or "*" for all. Without it, a new proxy serves only its own host,
    # because MySQL's grants see the proxy's address and not the client's. An existing one keeps its address.
    haproxy_primary_port: 6446
    haproxy_replicas_port: 6447
    haproxy_replica_lag_max: 10s             # replicas with more lag get no reads
    # Each HAProxy sends one request per interval to each controller. All together, they may send 50 per second.
    # "" takes the defaults of `generate haproxy`. Health checks need 2 s for their TLS handshake on a busy host.
    haproxy_interval: "{{ '' if least_ms | int <= 500 else [least_ms | int, 0 if runs_script | bool else 2000] | max }}"
    haproxy_authority: "{{ generated.authority.source }}"
    bind_address: "{{ haproxy_bind | default(bound.stdout | default('') or '127.0.0.1') }}"
    main_file: "{{ haproxy_directory }}/haproxy.cfg"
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
      ansible.builtin.import_tasks: tasks/haproxy_generate.yml

    - name: Ask where the cluster's proxy listens now  # noqa: risky-shell-pipe (the bars are awk's)
      ansible.builtin.shell:
        cmd: >-
          awk -v name={{ (generated.cluster ~ '-primary') | quote }}
          '/^[[:space:]]*(listen|frontend|backend)[[:space:]]/ { inside = $2 == name }
          inside && $1 == "bind" { sub(/:[0-9]+$/, "", $2); print ($2 == "" ? "*" : $2); exit }'
          $(ls haproxy.cfg {{ ('conf.d/' ~ own_file) | quote }} {{ ('raftctl.d/' ~ own_file) | quote }} 2>/dev/null) /dev/null
        chdir: "{{ haproxy_directory }}"
      vars:
        own_file: "zz-raftctl-{{ generated.cluster }}.cfg"
      register: bound
      changed_when: false
      failed_when: bound.rc | default(0) != 0 and not ansible_check_mode  # with --check, the directory may be missing
      check_mode: false

    - name: Keep that address, where its clients find it
      ansible.builtin.include_tasks: tasks/haproxy_generate.yml
      when: haproxy_bind is not defined and bind_address != '127.0.0.1'

    - name: Say who can connect
      ansible.builtin.debug:
        msg: >-
          HAProxy listens on {{ bind_address }}; -e haproxy_bind=ADDRESS changes that.
          MySQL takes all its clients for this host, so an account's host part does not tell them apart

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
