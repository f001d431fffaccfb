import { execFile } from "node:child_process";
import { mkdtempDisposable, symlink, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { promisify } from "node:util";

import type { SystemdHosts } from "./hosts.ts";
import { ROOT } from "./package-setup.ts";

// Runs scripts as on an operator's machine: in a checkout, and with an `ssh` that reaches the test hosts.

const SSH = join(ROOT, "test/package/systemd/ssh.sh");

/** Returns the script's output. `files` are written to its working directory first. */
export async function runOnControlMachine(
  hosts: SystemdHosts,
  script: string,
  files: Readonly<Record<string, string>> = {},
): Promise<string> {
  await using dir = await mkdtempDisposable(join(tmpdir(), "muster-control-"));
  await symlink(join(ROOT, "packaging"), join(dir.path, "packaging"));
  await writeFile(join(dir.path, "ssh"), `#!/bin/sh\nhost=$1; shift; exec ${SSH} "$host" "$*"\n`, {
    mode: 0o755,
  });
  for (const [name, text] of Object.entries(files)) await writeFile(join(dir.path, name), text);
  const env = {
    PATH: `${dir.path}:/usr/bin:/bin`,
    HOME: dir.path,
    LC_ALL: "C.UTF-8",
    ANSIBLE_CONFIG: join(ROOT, "packaging/ansible/ansible.cfg"),
    ANSIBLE_PIPELINING: "1",
    ANSIBLE_SSH_ARGS: "",
    ...hosts.env,
  };
  const running = promisify(execFile)("bash", ["-c", `exec 2>&1 </dev/null\n${script}`], {
    cwd: dir.path,
    env,
  });
  const { stdout } = await running.catch((error: Error & { readonly stdout?: string }) => {
    throw new Error(`${error.message}\n${error.stdout ?? ""}`, { cause: error });
  });
  return stdout;
}

/** Runs an Ansible command whose inventory is the file `HOSTS`, and returns its output. */
export function runAnsible(
  hosts: SystemdHosts,
  command: string,
  { names, vars }: { readonly names: readonly string[]; readonly vars: object },
): Promise<string> {
  const connection = {
    ansible_become: false,
    ansible_python_interpreter: "/usr/bin/python3",
    ansible_ssh_executable: SSH,
    ansible_ssh_transfer_method: "piped",
  };
  const members = Object.fromEntries(names.map((name) => [name, { muster_rack: `rack-${name}` }]));
  const inventory = { muster: { hosts: members, vars: { ...connection, ...vars } } };
  return runOnControlMachine(hosts, command, { HOSTS: JSON.stringify(inventory) });
}
