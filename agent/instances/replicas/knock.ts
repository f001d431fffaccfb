import { connect } from "node:net";

/** Limits how long a guest waits for an unresponsive disk replica. */
const SILENT_MS_MAX = 4000;
/** Client flags plus NBD_OPT_ABORT ("The NBD protocol"). QEMU logs an error if a client just disconnects. */
const FAREWELL = Buffer.from("0000000349484156454f50540000000200000000", "hex");

/** Returns whether an NBD server at this address sends its greeting. */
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
