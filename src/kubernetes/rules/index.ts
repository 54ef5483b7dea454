import type { Component } from '../component.ts';
import { ETCD_RULES } from './etcd.ts';
import { contentsOfFlags } from './files.ts';
import { API_SERVER_RULES } from './kube-apiserver.ts';
import { CONTROLLER_MANAGER_RULES } from './kube-controller-manager.ts';
import { SCHEDULER_RULES } from './kube-scheduler.ts';
import { KUBELET_FIELDS } from './kubelet.ts';
import { MANAGERS } from './kubelet-managers.ts';
import { KUBELET_FLAGS } from './kubelet-options.ts';
import { LEADER_ELECTION } from './leader-election.ts';
import type { FlagRules } from './rule.ts';
import { SHARED } from './shared.ts';

/** What each program checks when it starts, beyond the names and types of its flags. */
export const FLAG_RULES: Readonly<Record<Component, readonly FlagRules[]>> = {
  'kube-apiserver': [API_SERVER_RULES, SHARED, contentsOfFlags('kube-apiserver')],
  'kube-controller-manager': [
    CONTROLLER_MANAGER_RULES,
    SHARED,
    LEADER_ELECTION,
    contentsOfFlags('kube-controller-manager'),
  ],
  'kube-scheduler': [SCHEDULER_RULES, SHARED, LEADER_ELECTION, contentsOfFlags('kube-scheduler')],
  kubelet: [KUBELET_FLAGS, contentsOfFlags('kubelet')],
  etcd: [ETCD_RULES],
};

/** What the kubelet checks in its KubeletConfiguration. */
export const FIELD_RULES = [KUBELET_FIELDS, MANAGERS];
