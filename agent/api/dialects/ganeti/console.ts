import { heardFrom, type Scene } from "#shared/instances/scene.ts";
import { isRunning, type InstanceView } from "#shared/instances/views.ts";
import { INSTANCE_KINDS } from "#shared/model/instances.ts";

import { HYPERVISORS } from "./hypervisors.ts";

/** Who may read what any instance prints. */
const USER = "root";
/** Lines of before that are shown. */
const LINES = "200";

/** How to see what an instance prints, by SSH to its node, as Ganeti's clients do it; null while it does not run. */
export function consoleOf(scene: Scene, { instance, host, report }: InstanceView) {
  if (host === null || isRunning({ report }) !== true) return null;
  const { name, uuid, kind } = instance;
  if (INSTANCE_KINDS[kind].isGuest)
    return {
      instance: name,
      kind: "ssh",
      host: host.addr,
      user: USER,
      command: ["muster", "instances", "console", uuid],
    };
  const output = heardFrom(scene, host.peer)?.instances?.output;
  if (INSTANCE_KINDS[kind].prints && output !== undefined) {
    const command = ["tail", "-n", LINES, "-F", `${output}/${uuid}/output.log`];
    return { instance: name, kind: "ssh", host: host.addr, user: USER, command };
  }
  const message = `Console not available for ${HYPERVISORS[kind]} hypervisor`;
  return { instance: name, kind: "msg", message };
}
