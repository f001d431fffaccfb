import { runSync } from "./run-command.ts";
import { buildDropFilter } from "./packet-filter.ts";
import { PREFIX } from "./cleanup.ts";

/**
 * Returns why network namespace tests cannot run here, or null if they can. Probes the features because a kernel's
 * version does not reveal its build options.
 */
export function netnsSkipReason(): string | null {
  if (process.getuid?.() !== 0) return "needs root: run it as root, or with sudo";
  for (const program of ["ip", "tc"]) {
    if (runSync(program, "-V") === "") return `needs ${program}: install iproute2`;
  }
  const name = `${PREFIX}${process.pid}-try`;
  try {
    if (runSync("sh", "-c", `ip netns add ${name} && echo made`) === "") {
      return "may not make network namespaces: needs CAP_SYS_ADMIN (a container must be privileged)";
    }
    const tried = runSync(
      "sh",
      "-ec",
      `ip -n ${name} link add bridge0 type bridge
      ip -n ${name} link add port0 type veth peer name port1
      tc -n ${name} qdisc add dev port0 clsact
      tc -n ${name} filter replace dev port0 ingress prio 1 handle 1 bpf direct-action bytecode '${buildDropFilter([], 0.5)}'
      echo works`,
    );
    return tried === "" ? "needs a kernel with bridges, veth, clsact and cls_bpf" : null;
  } finally {
    runSync("ip", "netns", "delete", name);
  }
}
