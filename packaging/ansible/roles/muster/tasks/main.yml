- name: Check the name of the package file
  ansible.builtin.assert:
    that: (muster_package | basename).split("_") | length > 1
    fail_msg: The role reads the version from the name of muster_package. Keep its form, as in muster_0.7.0_amd64.deb.
    quiet: true
  run_once: true

- name: Check the installed version
  ansible.builtin.command: dpkg-query --show --showformat='${db:Status-Status} ${Version}' muster
  register: muster_installed
  changed_when: false
  failed_when: false
  check_mode: false

- name: Install the package
  when: muster_installed.stdout != "installed " ~ (muster_package | basename).split("_")[1]
  block:
    - name: Upload the package file
      ansible.builtin.copy:
        src: "{{ muster_package }}"
        dest: /var/cache/muster.deb
        mode: "0644"

    # Upgrade one host at a time, so that the cluster keeps its quorum.
    - name: Install the package and wait for the agent
      ansible.builtin.shell: |
        apt-get install --yes --install-recommends --option Dpkg::Options::=--force-confold /var/cache/muster.deb
        until muster status | grep -Eq '^(cluster +none|writes +yes)'; do sleep 0.5; done
      environment:
        DEBIAN_FRONTEND: noninteractive
      throttle: "{{ 1 if muster_installed.stdout.startswith('installed') else 20 }}"
      timeout: 600

    - name: Remove the package file
      ansible.builtin.file:
        path: /var/cache/muster.deb
        state: absent

- name: Write the settings
  ansible.builtin.copy:
    content: "{{ muster_settings | to_nice_json }}\n"
    dest: /etc/muster/muster.json
    owner: root
    group: muster
    mode: "0640"
    validate: muster config check --config %s
  when: muster_settings | length > 0
  notify: Restart muster

- name: Restart the agents whose settings have changed
  ansible.builtin.meta: flush_handlers

- name: Check which hosts are in a cluster
  ansible.builtin.command: muster bootstrap --json
  register: muster_bootstrap
  changed_when: false
  check_mode: false

- name: Group the hosts by bootstrap state
  ansible.builtin.group_by:
    key: muster_{{ (muster_bootstrap.stdout | from_json).bootstrap_status.state }}
  changed_when: false

# Ansible writes what it runs into the hosts' logs, unless there is `no_log`.
- name: Create the cluster on the first host
  when: groups.muster_completed is not defined and inventory_hostname == ansible_play_hosts_all[0]
  block:
    - name: Verify that no cluster exists yet
      ansible.builtin.assert:
        that:
          - ansible_limit is not defined
          - ansible_play_hosts | length == ansible_play_hosts_all | length
        fail_msg: >-
          None of these hosts is in a cluster, but other hosts failed, were unreachable or were excluded.
          Run the playbook on all hosts, without --limit.
        quiet: true

    - name: Create the cluster
      ansible.builtin.command:
        argv: "{{ ['muster', 'create', muster_cluster, '--admin', muster_admin, '--admin-password-file', '-'] + muster_rack_flags }}"
        stdin: "{{ muster_admin_password }}"
      register: muster_made
      no_log: true
      failed_when: false

    - name: Verify that the cluster was created
      ansible.builtin.assert:
        that: muster_made.rc | default(0) == 0
        fail_msg: "{{ muster_made.stderr }}"
        quiet: true

- name: Join the remaining hosts
  when: inventory_hostname not in groups.muster_completed | default(ansible_play_hosts_all[:1])
  block:
    - name: Create a join token for each host
      ansible.builtin.command: muster token create --ttl 1h --note ansible
      delegate_to: "{{ (groups.muster_completed | default(ansible_play_hosts_all))[0] }}"
      register: muster_token
      no_log: true

    - name: Join the cluster, 20 hosts at a time
      ansible.builtin.command:
        argv: "{{ ['muster', 'join', '--token-file', '-'] + muster_rack_flags }}"
        stdin: "{{ muster_token.stdout }}"
      throttle: 20
      register: muster_joined
      no_log: true
      failed_when: false

    - name: Verify that the host has joined
      ansible.builtin.assert:
        that: muster_joined.rc | default(0) == 0
        fail_msg: "{{ muster_joined.stderr }}"
        quiet: true
