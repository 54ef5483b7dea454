# Delivers the rendered files with Ansible: see docs/guides/deliver-files.md. Run it in the cluster directory:
#   ansible-playbook -i INVENTORY deliver.yaml
# Unlike `bootstrap apply`, it checks no quorum and rolls nothing back.
- name: Check the change
  hosts: all
  any_errors_fatal: true
  become: true
  gather_facts: false
  vars: &vars
    cluster_dir: "{{ lookup('env', 'PWD') }}"
    # `bootstrap render` puts a copy of this playbook next to the files, also with --out
    lists: "{{ playbook_dir if (playbook_dir ~ '/wait.sh') is file else cluster_dir ~ '/nodes/.delivery' }}"
    own: "{{ lists }}/{{ inventory_hostname }}"
    nodes: "{{ ansible_play_hosts_all }}"
  tasks:
    - name: The files are complete
      assert:
        that: [(own ~ '.script') is file, (lists ~ '/wait.sh') is file]
        quiet: true
        fail_msg: >-
          {{ lists | dirname }}/{{ inventory_hostname }} lacks its keys or its scripts: check the name, and run `bootstrap render`.
          With encrypted keys, run `bootstrap render --out DIR`, and use DIR/.delivery/deliver.yaml
    - name: Read the installed files
      command: {cmd: sh -s report, stdin: "{{ lookup('file', lists ~ '/' ~ item ~ '.script') }}"}
      loop: "{{ lookup('file', lists ~ '/control-plane').split() | union(nodes) }}"
      <<: &once {when: "inventory_hostname == nodes[0]", no_log: true, check_mode: false, changed_when: false, failed_when: false}
      delegate_to: "{{ item }}"
      ignore_unreachable: true
      any_errors_fatal: false
      register: reports
    - name: Compare them with the new ones
      command:
        argv: "{{ ['sh', lists ~ '/check.sh'] + nodes }}"
        chdir: "{{ cluster_dir }}"
        stdin: "{% for each in reports.results %}{{ each.stdout | default('') }}\nend {{ each.item }} {{ each.rc | default(1) }}\n{% endfor %}"
      <<: [*once, &local {delegate_to: localhost, become: false}]
      register: check
    - name: Copying can make the change
      assert: {that: "hostvars[nodes[0]].check.rc == 0", quiet: true, fail_msg: "{{ hostvars[nodes[0]].check.stderr }}"}
    - set_fact: {awaited: "{{ hostvars[nodes[0]].check.stdout_lines | select('match', inventory_hostname ~ ' ') | join('\n') }}"}

- name: Change one node at a time
  hosts: all
  serial: 1
  any_errors_fatal: true
  become: true
  gather_facts: false
  vars: *vars
  tasks:
    - {name: Prepare the node, command: {cmd: sh -s begin, stdin: &script "{{ lookup('file', own ~ '.script') }}"}, changed_when: false}
    - name: Copy the files
      copy: {src: "{{ lists }}/../{{ inventory_hostname }}{{ item }}", dest: "{{ item }}"}
      loop: "{{ lookup('file', own ~ '.files').splitlines() }}"
      diff: false
    - {name: Restart the kubelet if needed, command: {cmd: sh -s activate, stdin: *script}, changed_when: false}
    - name: Copy the manifests
      copy: {src: "{{ lists }}/../{{ inventory_hostname }}{{ item }}", dest: "{{ item }}", mode: "0600"}
      loop: "{{ lookup('file', own ~ '.manifests').splitlines() }}"
    - name: Wait for the control plane
      command: {argv: [sh, "{{ lists }}/wait.sh"], chdir: "{{ cluster_dir }}", stdin: "{{ awaited }}\n"}
      <<: *local
      changed_when: false

- name: Record the delivery
  hosts: all
  any_errors_fatal: true
  become: true
  gather_facts: false
  vars: *vars
  tasks:
    - when: not ansible_check_mode
      block:
        - {name: Read the installed files, command: {cmd: sh -s report, stdin: *script}, no_log: true, changed_when: false, register: report}
        - name: Record the certificates
          command:
            argv: "{{ ['sh', lists ~ '/check.sh', '--after'] + nodes }}"
            chdir: "{{ cluster_dir }}"
            stdin: "{% for node in nodes %}{{ hostvars[node].report.stdout }}\nend {{ node }} 0\n{% endfor %}"
          <<: [*once, *local]
          register: record
        - name: They are recorded
          assert: {that: "hostvars[nodes[0]].record.rc == 0", quiet: true, fail_msg: "{{ hostvars[nodes[0]].record.stderr }}"}
        - name: Wait for all changed pods
          command: {argv: [sh, "{{ lists }}/wait.sh"], chdir: "{{ cluster_dir }}", stdin: "{{ hostvars[nodes[0]].record.stdout }}\n"}
          <<: *local
          run_once: true
          changed_when: false
          register: waited
        - {debug: {msg: "{{ waited.stderr }}"}, when: "waited.stderr != ''", run_once: true}
        - {name: Confirm the pods, command: {cmd: sh -s confirm, stdin: *script}, changed_when: false}
