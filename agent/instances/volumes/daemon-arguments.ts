import type { ReplicatedSetup } from "./copy-interface.ts";

// The command line of qemu-storage-daemon. Its working directory is the control directory; see
// agent/privileged/volumes/volume-copy.sh, which also names the export and the socket.

export const [NBD_SOCKET, MONITOR_SOCKET] = ["store.sock", "monitor.sock"];
/** The block node of this host's file. */
export const OWN_NODE = "own";
export const EXPORT = { type: "nbd", id: "volume", name: "volume", writable: true } as const;

interface Options {
  /** Labels the monitor's socket, so that the agent can distinguish this daemon from its predecessor. */
  readonly generation: string;
  /** Whether the file's file system supports `O_DIRECT`. */
  readonly isDirect: boolean;
  /** False if the agent adds the export, because a bitmap must precede it. */
  readonly isExported: boolean;
}

export function daemonArguments(
  setup: ReplicatedSetup,
  { generation, isDirect, isExported }: Options,
): string[] {
  const exported = (node: string) => ["--export", JSON.stringify({ ...EXPORT, "node-name": node })];
  return [
    [
      "--blockdev",
      `driver=file,node-name=${OWN_NODE},filename=/run/data,cache.direct=${isDirect ? "on" : "off"}`,
    ],
    ["--nbd-server", `addr.type=unix,addr.path=${NBD_SOCKET}`],
    ["--chardev", `socket,id=${generation},path=${MONITOR_SOCKET},server=on,wait=off`],
    ["--monitor", `chardev=${generation}`],
    setup.mode === "mirrored"
      ? [...mirrorArguments(setup), ...exported("both")]
      : isExported
        ? exported(OWN_NODE)
        : [],
  ].flat();
}

/** The quorum fails a write unless both copies have it. */
function mirrorArguments({ host, port }: Extract<ReplicatedSetup, { mode: "mirrored" }>): string[] {
  const server = { type: "inet", host, port: String(port) };
  // Reads never reach the replica: it is slower, and outdated during a resync.
  const refused = ["block-status", "read"].map((iotype) => ({ event: "none", iotype }));
  return [
    ["--object", "tls-creds-psk,id=key,endpoint=client,dir=."],
    [
      "--blockdev",
      JSON.stringify({ driver: "nbd", "node-name": "replica", server, export: "volume", "tls-creds": "key" }),
    ],
    [
      "--blockdev",
      JSON.stringify({
        driver: "blkdebug",
        "node-name": "writes",
        image: "replica",
        "inject-error": refused,
      }),
    ],
    // heartbeat.pl looks for this driver, and reads from this export.
    [
      "--blockdev",
      `driver=quorum,node-name=both,vote-threshold=2,read-pattern=fifo,children.0=${OWN_NODE},children.1=writes`,
    ],
    ["--export", "nbd,id=replica,node-name=replica,name=replica"],
  ].flat();
}
