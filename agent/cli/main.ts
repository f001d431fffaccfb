import { errorCode } from "#shared/lib/error-code.ts";

import { NoAnswer, TimedOut } from "./client.ts";
import { print } from "./connection.ts";
import { DevRefused } from "./dev/layout.ts";
import { EXIT } from "./exit-codes.ts";
import { NotAwaited } from "./jobs.ts";
import { DryRun } from "./losses.ts";
import { musterCommand } from "./program.ts";
import { complain } from "./terminal.ts";

// EPIPE is not a failure: the reader, such as `head`, has closed the pipe.
process.stdout.on("error", (error) => {
  if (errorCode(error) !== "EPIPE") throw error;
  if (process.argv[2] !== "dev") process.exit();
});

const program = musterCommand();
try {
  await program.parseAsync();
} catch (error) {
  if (error instanceof NotAwaited || error instanceof DryRun)
    print(program.opts(), error.value, () => error.message);
  else if (error instanceof NoAnswer || error instanceof DevRefused) {
    complain(error.message);
    process.exitCode = error instanceof TimedOut ? EXIT.timedOut : EXIT.failed;
  } else throw error;
}
