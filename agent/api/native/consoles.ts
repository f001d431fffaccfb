import type { FastifyContextConfig, FastifyRequest } from "fastify";

import { NO_CONTENT } from "#agent/api/openapi/operation.ts";
import { CONSOLE_INPUT_BYTES_MAX, SESSION_INPUT_BYTES_MAX } from "#shared/contract/instances.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { startFrame } from "#shared/contract/exec-frames.ts";
import { INSTANCE_KINDS } from "#shared/model/instance-reports.ts";

import { requireInstance } from "./instances.ts";
import { defineRoutes, orDeployer } from "./route-access.ts";
import { reachOf } from "#agent/api/http/caller-reach.ts";
import { ownsRun } from "#shared/registry/deployers/own-objects.ts";
import type { Run } from "#shared/registry/records/task.ts";

/** Administrators only, since a console gives full control of the VM. Works without quorum, for emergencies. */
const CONSOLE_ACCESS: FastifyContextConfig = {
  dialect: "native",
  gate: { before: "member", auth: "write", needs: "nothing" },
};
/** Console input and output are logged as routine traffic, because every keystroke is a request. */
const IN_SESSION: FastifyContextConfig = { ...CONSOLE_ACCESS, routine: "probe" };

export function requireCommandFits(what: string, { command }: { readonly command: readonly string[] }): void {
  const reason = `the command exceeds ${CONSOLE_INPUT_BYTES_MAX / 1024} KiB`;
  if (startFrame(command).length > CONSOLE_INPUT_BYTES_MAX)
    throw new AppError("change_refused", { what, reason });
}

/** Proxies VM serial and VNC consoles, and other instances' output, through any agent. */
export const consoleRoutes = defineRoutes("Instances", (route, { queries, consoles }, app) => {
  if (consoles === undefined) return;
  /** Splits a request's session ID. A deployer has only the sessions of its own commands. */
  const sessionOf = (request: FastifyRequest & { readonly params: { readonly session: string } }) => {
    const { registry } = queries;
    const [host, session] = request.params.session.split(".") as [host: string, session: string];
    const { deployer, refuseDeployer } = reachOf(request, registry);
    const isOwn = (run: Run): boolean =>
      deployer?.name === run.by &&
      session.startsWith(`${run.instance?.uuid}_`) &&
      ownsRun(registry, deployer, run);
    if (deployer !== null && !registry.runs.values().some(isOwn)) refuseDeployer("this session");
    return [host, session] as const;
  };

  route("POST /instances/:instance/console", CONSOLE_ACCESS)
    .describe("openConsole", "Open a console")
    .about(
      "Connects to the serial port or screen of a virtual machine. For other instances, the console shows their output.",
    )
    .handle(async (request, reply) => {
      const { name, uuid, kind, host } = requireInstance(queries, request.params.instance);
      const what = `open the console of ${name}`;
      const { isVm, hasOutput } = INSTANCE_KINDS[kind];
      const requested = request.body?.kind ?? "serial";
      if (!hasOutput) throw new AppError("change_refused", { what, reason: "the instance has no process" });
      if (!isVm && requested === "vnc")
        throw new AppError("change_refused", { what, reason: "only virtual machines have a screen" });
      if (host === null)
        throw new AppError("change_refused", { what, reason: "the instance is not running" });
      const session = await consoles.open(host, uuid, isVm ? requested : "output");
      app.accessAudit.record(request, "console.open", `instances/${name}`);
      reply.code(201);
      return { session: `${host}.${session}`, read_only: !isVm };
    });

  route("POST /instances/:instance/exec", CONSOLE_ACCESS)
    .describe("execInContainer", "Run a command in a container")
    .about(
      "Opens a console session that carries frames: a type byte, the data's length in four bytes, and the data. The client sends 0 (input; empty at its end) and 4 (rows and columns, two bytes each). It receives 1 (output), 2 (error output) and 3 (the exit code, one byte), and then closes the session.",
    )
    .handle(async (request, reply) => {
      const { name, uuid, kind, host } = requireInstance(queries, request.params.instance);
      const refusal = (reason: string) =>
        new AppError("change_refused", { what: `run a command in ${name}`, reason });
      if (kind !== "container") throw refusal("it is not a container");
      if (host === null) throw refusal("the instance is not running");
      requireCommandFits(`run a command in ${name}`, request.body);
      const start = Buffer.from(startFrame(request.body.command, request.body.terminal));
      const session = await consoles.open(host, uuid, "exec");
      app.accessAudit.record(request, "instance.exec", `instances/${name}`);
      await consoles.write(host, session, start.toString("base64"));
      reply.code(201);
      return { session: `${host}.${session}` };
    });

  route("GET /consoles/:session", orDeployer(IN_SESSION))
    .describe("readConsole", "Read console output")
    .about(
      "Waits up to 15 s for data after the byte offset `from`. To continue, pass the response's `next` as `from`. A session that is not read closes within a minute.",
    )
    .handle((request) => consoles.read(...sessionOf(request), request.query.from ?? 0));

  route("POST /consoles/:session", orDeployer(IN_SESSION))
    .describe("writeConsole", "Send input to a console", NO_CONTENT)
    .handle(async (request, reply) => {
      await consoles.write(...sessionOf(request), request.body.data);
      return reply.code(204).send();
    });

  route("POST /consoles/:session/bytes", {
    ...IN_SESSION,
    takesBytes: true,
    bodyLimit: SESSION_INPUT_BYTES_MAX,
  })
    .describe("writeConsoleBytes", "Send a large input to a console", NO_CONTENT)
    .about(`The body is the input itself, not JSON, and has at most ${SESSION_INPUT_BYTES_MAX / 1024} KiB.`)
    .handle(async (request, reply) => {
      const { body }: { body: unknown } = request;
      await consoles.write(...sessionOf(request), Buffer.isBuffer(body) ? body.toString("base64") : "");
      return reply.code(204).send();
    });

  route("DELETE /consoles/:session", orDeployer(CONSOLE_ACCESS))
    .describe("closeConsole", "Close a console", NO_CONTENT)
    .handle(async (request, reply) => {
      await consoles.close(...sessionOf(request));
      return reply.code(204).send();
    });
});
