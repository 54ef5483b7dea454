# One turn of deliver.yaml. The results that can contain keys are not logged.
- name: Decide which nodes are next
  command: {argv: "{{ decide }}", chdir: "{{ lookup('env', 'PWD') }}", stdin: "{{ reports }}"}
  delegate_to: localhost
  become: false
  <<: &read {no_log: true, check_mode: false, changed_when: false, failed_when: false}
  register: answer
- {fail: {msg: "{{ answer.stderr or answer.msg }}"}, when: answer.rc != 0}
- {debug: {msg: "{{ answer.stderr_lines }}"}, when: answer.stderr != ''}
- {set_fact: {decision: "{{ answer.stdout | from_json }}"}, no_log: true}
- {debug: {msg: "{{ item.node }}: {{ item.summary }}"}, loop: "{{ decision.turn }}", loop_control: &label {label: "{{ item.node }}"}}

- when: not ansible_check_mode
  vars: {script: "{{ decision.library }}\n{{ decision.scripts[item.node] }}\n"}
  block:
    - name: Copy the revision
      command:
        cmd: sh -s
        stdin: "{{ script }}{% for file in item.files %}receive {{ file.path | quote }} '{{ file.content }}'\n{% endfor %}stage </dev/null"
      <<: &each {loop: "{{ decision.turn }}", loop_control: *label, delegate_to: "{{ item.node }}"}
      no_log: true
      failed_when: false
      register: staged
    - {fail: {msg: "{{ staged.results | map(attribute='stderr') | join }}"}, when: "staged.results | selectattr('rc') | list | length > 0"}
    - name: Activate it
      command: {cmd: sh -s, stdin: "{{ script }}{ activate || { roll_back; false; }; } </dev/null"}
      <<: &quiet {loop: "{{ decision.turn | map(attribute='node') | list }}", delegate_to: "{{ item }}"}
      vars: &plain {script: "{{ decision.library }}\n{{ decision.scripts[item] }}\n"}
    - name: Commit it when the node is healthy
      command: {cmd: sh -s, stdin: "{{ script }}if await_health; then commit; else roll_back; false; fi </dev/null"}
      <<: *quiet
      vars: *plain

# The next turn would inherit the condition of a block.
- name: Ask the nodes for their facts
  command: {cmd: sh -s, stdin: "{{ decision.library }}\n{{ decision.scripts[item] }}\nreport </dev/null"}
  loop: "{{ decision.asked }}"
  delegate_to: "{{ item }}"
  ignore_unreachable: true
  <<: *read
  register: asked
  when: &continues not decision.result and not (ansible_check_mode and decision.turn)
- {set_fact: {reports: "{{ asked.results | map(attribute='stdout', default='') | join('\n') }}"}, no_log: true, when: *continues}
- {include_tasks: deliver-turn.yaml, when: *continues}
