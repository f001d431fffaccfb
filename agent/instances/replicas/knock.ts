import { connect } from "node:net";

/** Longest that a guest waits for a replica that gives no sign of life. Milliseconds. */
const SILENT_MS_MAX = 4000;
/** A client's flags, and NBD_OPT_ABORT ("The NBD protocol"): QEMU prints an error for one that just leaves. */
const FAREWELL = Buffer.from("0000000349484156454f50540000000200000000", "hex");

/** Whether the NBD server there greets. */
export function knock(host: string, port: number): Promise<boolean> {
  return new Promise((resolve) => {
    const socket = connect({ host, port, timeout: SILENT_MS_MAX }).unref();
    socket.once("data", (greeting: Buffer) => {
      resolve(greeting.toString("latin1").startsWith("NBDMAGIC"));
      socket.end(FAREWELL).resume();
    });
    for (const end of ["timeout", "error"]) socket.on(end, () => socket.destroy());
    socket.once("close", () => resolve(false));
  });
}
