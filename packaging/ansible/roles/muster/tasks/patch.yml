- name: Verify that the play takes one host at a time
  ansible.builtin.assert:
    that:
      - ansible_play_batch | length == 1
      - muster_reboot in ["always", "if_updated"]
    fail_msg: "The play needs `serial: 1`, and muster_reboot must be always or if_updated."
    quiet: true

# The apt module would first install python3-apt.
- name: Install the updates
  ansible.builtin.shell: |
    set -e
    before=$(dpkg-query --show)
    apt-get update
    apt-get upgrade --yes --with-new-pkgs --option Dpkg::Options::=--force-confold
    if [ "$before" != "$(dpkg-query --show)" ]; then touch /run/reboot-required; fi
    if [ -e /run/reboot-required ]; then echo "reboot required"; fi
  environment:
    DEBIAN_FRONTEND: noninteractive
  register: muster_updates
  changed_when: muster_updates.stdout.endswith("reboot required")
  timeout: 3600

- name: Reboot the host
  when: muster_reboot == "always" or muster_updates is changed
  vars:
    muster_can_reboot: muster can-reboot --timeout {{ muster_patch_timeout | quote }}
    muster_self: "{{ (muster_state.stdout | from_json).hosts | selectattr('name', '==', muster_name) | first }}"
    muster_name: "{{ (muster_check.stdout | from_json).host }}"
    # A host that an operator has drained stays so.
    muster_drains: "{{ muster_drain | bool and muster_self.out_of_service is none }}"
  block:
    - name: Wait until the other hosts are ready
      ansible.builtin.command: "{{ muster_can_reboot }} --allow-downtime --json"
      register: muster_check
      changed_when: false

    - name: Read the host's state
      ansible.builtin.command: muster status --json
      register: muster_state
      changed_when: false

    - name: Drain the host
      ansible.builtin.command: muster drain {{ muster_name | quote }}
      when: muster_drains

    - name: Wait until the host can go down without an outage
      ansible.builtin.command: "{{ muster_can_reboot }}{{ ' --allow-downtime' if muster_allow_downtime | bool else '' }}"
      changed_when: false

    # The shutdown may wait 20 minutes for requests and instances.
    - name: Reboot, and wait for the agent
      ansible.builtin.reboot:
        reboot_timeout: 1800
        test_command: muster members

    - name: Return the host to service
      ansible.builtin.command: muster undrain {{ muster_name | quote }}
      when: muster_drains
      register: muster_undrained
      until: muster_undrained is success
      retries: 30
      delay: 2

    - name: Wait until the host's workloads are back
      ansible.builtin.command: "{{ muster_can_reboot }} --allow-downtime"
      changed_when: false
