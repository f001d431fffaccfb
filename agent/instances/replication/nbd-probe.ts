import { connect } from "node:net";

/** Limits how long a guest waits for an unresponsive disk replica. */
const PROBE_TIMEOUT_MS = 4000;
/** Client flags plus NBD_OPT_ABORT ("The NBD protocol"). QEMU logs an error if a client just disconnects. */
const NBD_ABORT_MESSAGE = Buffer.from("0000000349484156454f50540000000200000000", "hex");

/** Returns whether an NBD server at this address sends its greeting. */
export function probeNbdServer(host: string, port: number): Promise<boolean> {
  return new Promise((resolve) => {
    const socket = connect({ host, port, timeout: PROBE_TIMEOUT_MS }).unref();
    socket.once("data", (greeting: Buffer) => {
      resolve(greeting.toString("latin1").startsWith("NBDMAGIC"));
      socket.end(NBD_ABORT_MESSAGE).resume();
    });
    for (const end of ["timeout", "error"]) socket.on(end, () => socket.destroy());
    socket.once("close", () => resolve(false));
  });
}
