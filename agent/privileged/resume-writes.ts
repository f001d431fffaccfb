import { thawContainer } from "./pause-disks.ts";
import { continueProgram } from "./pause-program.ts";

// Ends the pause of a pause-writes.ts that was killed or has stalled. `resumeCommand` has the arguments.

const [kind, pid, user] = process.argv.slice(2);

// systemd runs this after every pause.
if (process.env["SERVICE_RESULT"] !== "success") {
  if (kind === "container") await thawContainer(Number(pid));
  else continueProgram({ pid: Number(pid), user: user === undefined ? null : Number(user) });
}
