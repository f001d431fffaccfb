import { existsSync } from "node:fs";
import { mkdtempDisposable, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { expect, test } from "vitest";

import { bashCompletion, zshCompletion } from "#agent/cli/help/shell-completion.ts";
import { musterCommand } from "#agent/cli/root-command.ts";
import { MUSTER } from "#test/support/fleet/agent-processes.ts";
import { Terminal } from "#test/support/clients/pseudo-terminal.ts";

const COMPINIT = "autoload -U compinit; compinit -u -D";
const completion = (shell: string) => `source <('${process.execPath}' '${MUSTER}' completion ${shell})`;

test.for([
  ["bash", "by muster completion", completion("bash")],
  // Source the file inside a function, as bash-completion does.
  ["bash", "by the file of the package", "load() { . ./muster.bash; }; load"],
  ["zsh", "by muster completion", `${COMPINIT}; ${completion("zsh")}`],
  ["zsh", "by the file of the package", `fpath=($PWD $fpath); ${COMPINIT}`],
] as const)("%s completes commands, flags and files when set up %s", async ([shell, , setUp], { skip }) => {
  skip(!existsSync(`/bin/${shell}`), `there is no ${shell}: .ci/setup installs it`);
  await using dir = await mkdtempDisposable(join(tmpdir(), "muster-completion-"));
  await writeFile(join(dir.path, "_muster"), zshCompletion(musterCommand()));
  await writeFile(join(dir.path, "muster.bash"), bashCompletion(musterCommand()));
  await writeFile(join(dir.path, "my.cluster.backup"), "");
  const env = { PATH: "/usr/bin:/bin", HOME: dir.path, TERM: "dumb", PS1: "ready> " };
  await using terminal = new Terminal(`exec ${shell} ${shell === "zsh" ? "-f" : "--norc"}`, {
    env,
    cwd: dir.path,
  });
  await terminal.waitForOutput(/ready> /);
  terminal.type(`${setUp}; muster() { echo "got:$*:"; }\n`);
  const lines = [
    ["inst\tresta\tweb1", "instances restart web1"],
    ["instances create web1 --disk-t\tfile", "instances create web1 --disk-template file"],
    ["backup insp\tmy.c\t", "backup inspect my.cluster.backup"],
  ];
  for (const [keys, words] of lines) {
    await terminal.waitForOutput(/\n.*ready> $/);
    terminal.type(`muster ${keys}\n`);
    await terminal.waitForOutput(new RegExp(`got:${words}:`));
  }
  terminal.type("exit\n");
  expect(await terminal.ended).toBe(0);
});
