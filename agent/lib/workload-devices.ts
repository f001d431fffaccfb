import { networkInterfaces } from "node:os";

/** Whether a device belongs to the workloads' network. Those come and go, and their addresses are not the host's. */
export const isWorkloadDevice = (name: string): boolean => /^muster(?:-|veth)/.test(name);

export function workloadDeviceAddresses(): ReadonlySet<string> {
  const devices = Object.entries(networkInterfaces()).filter(([name]) => isWorkloadDevice(name));
  return new Set(devices.flatMap(([, entries = []]) => entries.map(({ address }) => address)));
}
