# ansible-playbook -i hosts.yaml ansible.yaml -e dir="$PWD/clusters/prod" -e endpoint=api.example.com
- name: Create or change a cluster
  hosts: localhost
  connection: local
  gather_facts: false
  tasks:
    # unlike `ansible-inventory --list`, hostvars evaluates templates
    - name: Collect the settings of the groups kube_control_plane and kube_node
      ansible.builtin.set_fact:
        machines: "{{ machines | default({}) | combine({item.0: {item.1: hostvars[item.0][item.1]}}) }}"
      loop: >-
        {{ (groups.kube_control_plane + groups.kube_node | default([])) |
        product(['ansible_host', 'ansible_user', 'ansible_port', 'ansible_ssh_private_key_file', 'ansible_ssh_common_args', 'ip', 'ip6']) | list }}
      when: item.1 in hostvars[item.0]

    - name: Create the cluster directory
      ansible.builtin.command:
        argv: [bootstrap, init, --dir, "{{ dir }}", --name, "{{ dir | basename }}", --nodes, "-", --endpoint, "{{ endpoint }}",
          --profile, "{{ profile | default('ha') }}"]
        stdin: >-
          {{ {'_meta': {'hostvars': machines | default({})}, 'kube_control_plane': {'hosts': groups.kube_control_plane},
          'kube_node': {'hosts': groups.kube_node | default([])}} | to_json }}
        creates: "{{ dir }}/cluster.yaml"

    - name: Compare the nodes with the cluster file
      ansible.builtin.command: {argv: [bootstrap, plan, --dir, "{{ dir }}"]}
      register: plan
      changed_when: plan.rc == 2    # there are changes
      failed_when: plan.rc not in [0, 2]
      check_mode: false

    - name: Apply the cluster file
      ansible.builtin.command: {argv: [bootstrap, apply, --dir, "{{ dir }}", --yes]}
      when: plan.rc == 2

    - name: Get the command that renews certificates
      ansible.builtin.command: {argv: [bootstrap, certs, schedule, --cron, --quiet, --dir, "{{ dir }}"]}
      register: renewal
      changed_when: false
      check_mode: false
      when: cron | default(true) | bool

    - name: Run it every day; cron mails its errors
      ansible.builtin.cron:
        name: "bootstrap {{ dir }}"
        minute: "{{ renewal.stdout.split().0 }}"
        hour: "{{ renewal.stdout.split().1 }}"
        job: "{{ renewal.stdout.split(None, 5).5 }} --quiet >/dev/null"
      when: cron | default(true) | bool
