import { checkThatDaemonsCanStart } from '../prepare/pod-starts.ts';
import { definePhase } from '../task.ts';
import { applyApiObjects, labelAndTaintControlPlane } from './api-objects.ts';
import { createCoreDns } from './coredns.ts';
import { awaitVirtualIp, checkNewEndpoint } from './endpoints.ts';
import { applyKubeVipObjects, removeKubeVipObjects } from './kube-vip.ts';
import { restartPodsWithOldCa } from './restored-trust.ts';
import { installCilium } from './workloads/cilium.ts';
import { saveWorkloadsForRollback, testCiliumCanaryPod, testNetworkCanaryPods } from './workloads/tasks.ts';

/** Applies the API objects that nodes and pods need. */
export const OBJECTS_PHASE = definePhase('objects', [
  applyKubeVipObjects,
  restartPodsWithOldCa,
  checkNewEndpoint,
  checkThatDaemonsCanStart,
  saveWorkloadsForRollback,
  applyApiObjects,
  testNetworkCanaryPods,
  // before `labelAndTaintControlPlane`, which may wait a long time for a node that has not registered
  createCoreDns,
  labelAndTaintControlPlane,
  removeKubeVipObjects,
  awaitVirtualIp,
  installCilium,
  testCiliumCanaryPod,
]);
