import { heardFrom, type Scene } from "#shared/instances/scene.ts";
import { isRunning, type InstanceView } from "#shared/instances/views.ts";
import { INSTANCE_KINDS } from "#shared/model/instances.ts";

import { HYPERVISORS } from "./hypervisors.ts";

/** The account that can read every instance's output. */
const USER = "root";
const LINES = "200";

/** Describes how Ganeti clients reach an instance's console over SSH; null if it is not running. */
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
