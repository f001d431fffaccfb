import { execFile, spawn } from "node:child_process";
import { lstatSync } from "node:fs";
import { readFile } from "node:fs/promises";
import { promisify } from "node:util";

import {
  type StreamingRequest,
  type LvmRequest,
  type PrivilegedResponse,
  type PrivilegedRequest,
  type StartUnitRequest,
} from "#agent/ports/privileged.ts";
import {
  BRIDGE_ALLOWLIST,
  LVM_MAINTENANCE_ALLOWLIST,
  requireListed,
  VOLUME_GROUP_ALLOWLIST,
} from "./allowlists.ts";
import { CONTAINERS_OPT_IN_FILE } from "./container-config.ts";
import { requireAllowedDefinition, installationOf } from "./os-definitions.ts";
import {
  checkDirectory,
  inaccessibleAncestors,
  grantDirectory,
  reclaimDirectory,
} from "./directory-ownership.ts";
import { listDeletedMappings } from "./deleted-mappings.ts";
import { setNetwork } from "./network/service.ts";
import { setOwnService } from "./own-services.ts";
import { serveConnection } from "./connection.ts";
import { createSignalPipes, removeSignalPipes } from "./signal-pipes.ts";
import { createStage, stageSecrets, stageUserEntry } from "./unit-bind-mount-staging.ts";
import { endedOf, exitOf, exitTimeOf, isActive, stateOf, wasRestarted } from "./unit-state.ts";
import { tapCommands } from "./tap-devices.ts";
import {
  fenceArguments,
  installArguments,
  isSandbox,
  limitsOf,
  pauseArguments,
  quotaArguments,
  unitCommandOf,
  serviceOf,
  startArguments,
  toolArguments,
  diskUsageArguments,
  type MachineHost,
} from "./systemd-units.ts";
import { requireAllowedGroup, volumeCommand } from "./lvm-volumes.ts";
import { userOf } from "./unit-users.ts";
import { pauseCommand, resumeCommand } from "./pause.ts";
import { handleContainerVolume } from "./volumes/service.ts";

// The root helper, the only part of muster that runs as root. systemd starts it for each connection to a socket that
// only the agent's user can open; see systemd/muster-privileged.socket. It reads one line and writes one line per
// request. Concurrent requests have separate processes, so one that blocks or crashes affects no other. Nothing is
// cached: every request is checked against the current allowlists.
//
// Requests (request-validation.ts): start, limit and stop a unit; reclaim its files; report its output, exit status and disk usage;
// run the lease watchdog and the database proxy as the agent's user; enforce instance leases; attach a tap device to a
// bridge; run an OS definition; manage VM disks as volumes; list, enable and repair LVM storage; set up the workloads' network;
// serve containers' volumes; pause an instance's writes for a backup; list the replaced system files that workloads still run.
//
// No shell parses names or paths, other users' files are never touched, and only known variables reach root. A VM can
// open /dev/kvm and its own taps and volumes. Volumes are created only in groups that root has allowed, and only those
// with muster's tag are touched. OS definition scripts write to new root-owned files, which are copied to the disks
// with the agent's permissions.

const SOCKET = "/run/muster-privileged.sock";
const JOURNAL_LINES = { last: 30, following: 1000 };
const JOURNAL_SYNC_MS_MAX = 1000;
/** Tool output limit. Large: journal lines may be long (`LineMax=`) and a user may own millions of files. */
const TOOL_OUTPUT_BYTES_MAX = 64 * 1024 * 1024;
/** The unit of the block counts that find(1) prints. */
const BLOCK_BYTES = 512;
const OUTPUT_CHARS_MAX = 64 * 1024;
/** Matches the mount options of a file system with user quotas. */
const USER_QUOTA_OPTION = /(?:^|,)(?:usrj?quota|uquota)\b/;
const run = promisify(execFile);

async function handleRequest(request: PrivilegedRequest): Promise<PrivilegedResponse> {
  if (request.do === "lvm") {
    const group = await groupChangedBy(request);
    if (group !== null)
      requireListed("volume group", group, LVM_MAINTENANCE_ALLOWLIST, VOLUME_GROUP_ALLOWLIST);
    return { output: (await run("systemd-run", toolArguments(request.command))).stdout };
  }
  if (request.do === "service") return setOwnService(request);
  if (request.do === "network") return setNetwork(request);
  if (request.do === "maps") return listDeletedMappings(request.pids);
  const { uid, gid } = lstatSync(SOCKET);
  if (request.do === "volume") {
    const unitOf = (unit: string) => [userOf(unit), serviceOf(unit)] as const;
    const command = volumeCommand(request, { agent: { uid, gid }, unitOf });
    requireAllowedGroup(request.group);
    return { output: (await run("systemd-run", toolArguments(command))).stdout };
  }
  if (request.do === "container-volume") {
    if (request.to !== "stop") requireContainersAllowed();
    return handleContainerVolume(request, { uid, gid });
  }
  if (request.do === "tap") {
    if (request.to !== null) requireListed("bridge", request.to.bridge, BRIDGE_ALLOWLIST);
    for (const command of tapCommands(request, request.unit === undefined ? uid : userOf(request.unit)))
      await run("systemd-run", toolArguments(command, "network"));
    return {};
  }
  const [agent, program] = [
    { uid, gid },
    { uid: userOf(request.unit), gid: userOf(request.unit), isSandbox: isSandbox(request.unit) },
  ];
  const service = serviceOf(request.unit);
  const state = await stateOf(service);
  const isRunning = isActive(state);
  switch (request.do) {
    case "start": {
      if (request.container !== undefined) requireContainersAllowed();
      for (const { bridge } of request.container?.cards ?? [])
        requireListed("bridge", bridge, BRIDGE_ALLOWLIST);
      if (state["ActiveState"] !== "inactive")
        await run("systemctl", ["reset-failed", service]).catch(() => undefined);
      const checked = request.folders.map((directory) => grantDirectory(directory, agent, program));
      const { room: quotaMib, imageDirectory, secretFiles = {} } = request;
      if (imageDirectory !== undefined) checked.push(checkDirectory({ path: imageDirectory }, agent));
      // Ignore a failure to clear the quota, since the host may not support quotas.
      if (quotaMib !== undefined)
        await applyQuota(request, program.uid, quotaMib).catch((error: unknown) => {
          if (quotaMib > 0) throw error;
        });
      using stage = await createStage(unitCommandOf(request).variables, checked);
      if (request.container === undefined) stageSecrets(stage.path, secretFiles, program.uid);
      if (request.hasUserEntry === true) stageUserEntry(stage.path, program.uid);
      const machine = request.isMachine === true && { host: await machineHost() };
      // A unit that is running keeps its pipes, and systemd refuses the start.
      const hasSignalPipes =
        request.hasSignalPipes === true &&
        !isRunning &&
        (await createSignalPipes(request.unit, uid, program.gid));
      await run(
        "systemd-run",
        startArguments(request, {
          stage: stage.path,
          closed: inaccessibleAncestors(request.folders),
          hasSignalPipes,
          ...machine,
        }),
      );
      return { pid: Number((await stateOf(service))["MainPID"]) };
    }
    case "limit":
      await run("systemctl", ["set-property", "--runtime", service, ...limitsOf(request.limits)]);
      return {};
    case "fence":
      if (isRunning) return {};
      // Instances that start together all request the same fence unit. If another helper has just created it, it is
      // still "inactive" while its start job is queued; `systemctl start` waits for that job.
      await run("systemd-run", fenceArguments(request.folder)).catch((error: unknown) =>
        run("systemctl", ["start", service]).catch(() => Promise.reject(error)),
      );
      return {};
    case "signal": {
      const who = request.signal !== "SIGKILL" && state["KillMode"] === "mixed" ? "main" : "all";
      if (isRunning)
        await run("systemctl", ["kill", `--signal=${request.signal}`, `--kill-who=${who}`, service]).catch(
          // The unit may have ended since its state was read.
          async (error: unknown) => isActive(await stateOf(service)) && Promise.reject(error),
        );
      return {};
    }
    case "take":
      // The unit may still be running if the agent died before recording its start.
      if (isRunning) return { pid: Number(state["MainPID"]) };
      for (const directory of request.folders) reclaimDirectory(directory, agent, program);
      removeSignalPipes(request.unit);
      if (request.forget === true && state["ActiveState"] === "failed")
        await run("systemctl", ["reset-failed", service]);
      return {};
    case "weigh": {
      const paths = request.folders.map(({ path }) => path);
      const { stdout } = await run("systemd-run", toolArguments(diskUsageArguments(program.uid, paths)), {
        maxBuffer: TOOL_OUTPUT_BYTES_MAX,
      }).catch((error: unknown) => error as { readonly stdout: string }); // `find` fails on missing directories, but its output is still valid.
      return { bytes: stdout.split("\n").reduce((sum, blocks) => sum + Number(blocks), 0) * BLOCK_BYTES };
    }
    case "note": {
      const logging = run("logger", ["--journald"]);
      logging.child.stdin?.end(
        `MESSAGE=${request.line}\nSYSLOG_IDENTIFIER=muster\nOBJECT_SYSTEMD_UNIT=${service}\n`,
      );
      await logging;
      await run("journalctl", ["--sync"], { timeout: JOURNAL_SYNC_MS_MAX }).catch(() => {});
      return {};
    }
    case "tell": {
      // journald may not have read the last lines of a unit that has just exited.
      if (!isRunning && request.after === undefined)
        await run("journalctl", ["--sync"], { timeout: JOURNAL_SYNC_MS_MAX }).catch(() => {});
      const rangeArgs = request.after
        ? [`--after-cursor=${request.after}`, `--lines=${JOURNAL_LINES.following}`]
        : [`--lines=${request.lines ?? JOURNAL_LINES.last}`];
      const lines = ["--quiet", "--no-pager", "--output=cat", "--show-cursor", ...rangeArgs];
      const matches = [`_SYSTEMD_UNIT=${service}`, "+", `OBJECT_SYSTEMD_UNIT=${service}`, "_UID=0"];
      const { stdout } = await run("journalctl", [...lines, ...matches], {
        maxBuffer: TOOL_OUTPUT_BYTES_MAX,
      }).catch((error: unknown) => {
        // For a unit without output, journalctl has no cursor and fails silently.
        const { code, stderr } = error as { readonly code?: unknown; readonly stderr?: string };
        if (code === 1 && stderr === "") return { stdout: "" };
        throw error;
      });
      const [output = "", cursor] = stdout.slice(-OUTPUT_CHARS_MAX).split(/-- cursor: (\S+)\n$/);
      const exit = (await wasRestarted(service, state)) ? ({ type: "restarted" } as const) : exitOf(state);
      return {
        exit,
        ended: endedOf(exit),
        pid: Number(state["MainPID"]),
        output,
        ...(cursor !== undefined && { cursor }),
        ...(state["Result"] === "oom-kill" && { isOutOfMemory: true }),
        ...exitTimeOf(state),
      };
    }
  }
}

function requireContainersAllowed(): void {
  if (lstatSync(CONTAINERS_OPT_IN_FILE, { throwIfNoEntry: false })?.uid !== 0)
    throw new Error(`containers are not allowed on this host; as root, create ${CONTAINERS_OPT_IN_FILE}`);
}

/**
 * Returns the volume group that a command modifies, or null if it only lists. Rejects with LVM's message if the target
 * does not exist.
 */
async function groupChangedBy({ command }: LvmRequest): Promise<string | null> {
  const [program] = command;
  if (program === "pvs" || program === "vgs") return null;
  const target = command.at(-1) ?? "";
  const query = [program === "pvchange" ? "pvs" : "vgs", "--noheadings", "-o", "vg_name", "--", target];
  const group = (await run("systemd-run", toolArguments(query))).stdout.trim();
  if (group === "") throw new Error(`${target} is not in a volume group`);
  return group;
}

/** Hands the agent's connection to a unit that responds itself, because its work exceeds the root helper's time limit. */
async function handOver(request: StreamingRequest): Promise<void> {
  if (request.do === "pause") {
    const pid = Number((await stateOf(serviceOf(request.unit)))["MainPID"]);
    // A unit that has stopped has the pid 0, which the pause reports like any other exit.
    const workload = [request, pid, userOf(request.unit)] as const;
    const args = pauseArguments(pauseCommand(...workload), resumeCommand(...workload));
    return startWithConnection(args, "the pause");
  }
  requireAllowedDefinition(request.folder);
  const installation = installationOf(request, lstatSync(SOCKET));
  using stage = await createStage(installation.variables);
  const args = installArguments(installation, request.seconds, stage.path);
  await startWithConnection(args, "the OS definition's scripts");
}

async function startWithConnection(args: readonly string[], what: string): Promise<void> {
  const starter = spawn("systemd-run", args, { stdio: ["inherit", "inherit", "pipe"] });
  let errorOutput = "";
  for await (const chunk of starter.stderr.setEncoding("utf8")) {
    errorOutput += String(chunk);
    if (!/^begun$/m.test(errorOutput)) continue;
    starter.kill("SIGKILL"); // Kill systemd-run, which would otherwise wait for the unit to finish.
    return;
  }
  throw new Error(errorOutput.trim() || `${what} did not start`);
}

/** Sets the user's quota on the file systems of its directories and temporary files, before its unit starts. */
async function applyQuota(
  { folders: directories }: StartUnitRequest,
  user: number,
  quotaMib: number,
): Promise<void> {
  if (quotaMib === 0 && !USER_QUOTA_OPTION.test(await readFile("/proc/self/mounts", "utf8"))) return;
  const disks = new Set<string>();
  for (const { path } of [...directories, { path: "/tmp" }, { path: "/var/tmp" }]) {
    const args = ["--noheadings", "--raw", "--nofsroot", "--output=FSTYPE,SOURCE,OPTIONS", "--target", path];
    const [type = "", disk = "", options = ""] = (await run("findmnt", args)).stdout.trim().split(" ");
    if (USER_QUOTA_OPTION.test(options)) disks.add(disk);
    else if (quotaMib > 0 && type !== "tmpfs")
      throw new Error(
        `${disk} (${path}) does not have user quotas enabled, which instances_home_mb requires`,
      );
  }
  for (const disk of disks) await run("systemd-run", toolArguments(quotaArguments(user, quotaMib, disk)));
}

async function machineHost(): Promise<MachineHost> {
  const { stdout } = await run("getent", ["group", "kvm"]).catch(() => ({ stdout: "" }));
  const resolver = await readFile("/etc/resolv.conf", "utf8").catch(() => "");
  return { kvmGroup: Number(stdout.split(":")[2]) || null, resolver };
}

await serveConnection({ input: process.stdin, output: process.stdout, handle: handleRequest, handOver });
process.exit();
