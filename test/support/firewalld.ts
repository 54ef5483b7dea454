import { replay } from '../recorded/recorded.ts';

/**
 * A stand-in for firewall-cmd, whose answers have the recorded form. It keeps its rules in the file /rules of the node:
 * `permanent internal port=6443/tcp`.
 */
export const FIREWALL_CMD = `#!/bin/sh
rules=$BOOTSTRAP_NODE_ROOT/rules scope=running
case $* in
  *--state) exit 0 ;;
  --get-zone*) echo internal; exit ;;
  *-port=*-protocol=* | *-protocol=*-port=*) ${replay('firewall-cmd-2.3.1', 'ports and a protocol in one call')} ;;
esac
while case $1 in --permanent) scope=permanent ;; --zone=*) zone=\${1#*=} ;; *) false ;; esac; do shift; done
for each; do
  rule="$scope $zone \${each#--*-}"
  grep -qsxF "$rule" "$rules" && answer=yes || answer=no
  case $each:$# in
    --add-*) [ $answer = yes ] || echo "$rule" >>"$rules" ;;
    *:1) echo $answer; [ $answer = yes ]; exit ;;
    *) echo "'\${each#*=}': $answer" ;;
  esac
done
`;
