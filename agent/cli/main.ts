import { errorCode } from "#shared/lib/system-error-code.ts";

import { CliError, CommandTimeoutError } from "./client/api-client.ts";
import { print } from "./command/connection-options.ts";
import { DevClusterError } from "./dev/agent-setup.ts";
import { EXIT } from "./output/exit-codes.ts";
import { NoWaitExit } from "./command/jobs.ts";
import { DryRunExit } from "./command/confirm-data-loss.ts";
import { musterCommand } from "./root-command.ts";
import { printError } from "./output/terminal-output.ts";

// EPIPE is not a failure: the reader, such as `head`, has closed the pipe.
process.stdout.on("error", (error) => {
  if (errorCode(error) !== "EPIPE") throw error;
  if (process.argv[2] !== "dev") process.exit();
});

const program = musterCommand();
try {
  await program.parseAsync();
} catch (error) {
  if (error instanceof NoWaitExit || error instanceof DryRunExit)
    print(program.opts(), error.value, () => error.message);
  else if (error instanceof CliError || error instanceof DevClusterError) {
    printError(error.message);
    process.exitCode = error instanceof CommandTimeoutError ? EXIT.timedOut : EXIT.failed;
  } else throw error;
}
