import { liveReportOf, type ClusterView } from "#shared/instances/cluster-view.ts";
import { isRunning, type InstanceView } from "#shared/instances/status-views.ts";
import { INSTANCE_KINDS } from "#shared/model/instance-reports.ts";

import { HYPERVISORS } from "./hypervisors.ts";

/** The SSH account that can read every instance's console output. */
const SSH_USER = "root";
const TAIL_LINES = "200";

/** Describes how Ganeti clients reach an instance's console over SSH; null if it is not running. */
export function consoleOf(view: ClusterView, { instance, host, report }: InstanceView) {
  if (host === null || isRunning({ report }) !== true) return null;
  const { name, uuid, kind } = instance;
  const ssh = { instance: name, kind: "ssh", host: host.addr, user: SSH_USER };
  if (INSTANCE_KINDS[kind].isGuest) return { ...ssh, command: ["muster", "instances", "console", uuid] };
  const output = liveReportOf(view, host.peer)?.instances?.output;
  if (INSTANCE_KINDS[kind].hasOutput && output !== undefined)
    return { ...ssh, command: ["tail", "-n", TAIL_LINES, "-F", `${output}/${uuid}/output.log`] };
  const message = `Console not available for ${HYPERVISORS[kind]} hypervisor`;
  return { instance: name, kind: "msg", message };
}
