import { installCilium } from '../finish/addons.ts';
import { phase } from '../task.ts';
import { applyApiObjects, markControlPlaneNodes } from './api-objects.ts';
import { createCoreDns } from './coredns.ts';
import { awaitSharedAddress, checkNewEndpoint } from './endpoints.ts';
import { applyKubeVipObjects, removeKubeVipObjects } from './kube-vip.ts';
import { repairRestoredTrust } from './restored-trust.ts';
import { recordWorkloads, testFirstNetworkPods } from './workloads/tasks.ts';
/** Applies the API objects that nodes and pods need. */
export const updateObjects = phase('objects', [
  applyKubeVipObjects,
  repairRestoredTrust,
  checkNewEndpoint,
  recordWorkloads,
  applyApiObjects,
  testFirstNetworkPods,
  // before a missing node is awaited
  createCoreDns,
  markControlPlaneNodes,
  removeKubeVipObjects,
  awaitSharedAddress,
  installCilium,
]);
