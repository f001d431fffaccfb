import type { FastifyPluginAsyncTypebox } from "@fastify/type-provider-typebox";
import type { FastifyContextConfig } from "fastify";
import { Type } from "typebox";

import type { Queries } from "#agent/api/ports.ts";
import type { Consoles } from "#agent/ports/instances.ts";
import { ConsoleInput, ConsolePiece, ConsoleRequest, OpenedConsole } from "#shared/contract/instances.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { INSTANCE_KINDS } from "#shared/model/instances.ts";
import { resolveInstance } from "#shared/registry/queries/instances.ts";

/** Administrators only, since a console gives full control of the VM. Works without quorum, for emergencies. */
const CONSOLE_ACCESS: FastifyContextConfig = {
  dialect: "native",
  gate: { before: "member", auth: "write", needs: "nothing" },
};
/** Treated as routine traffic, because every keystroke is a request. */
const IN_SESSION: FastifyContextConfig = { ...CONSOLE_ACCESS, routine: "probe" };

const Named = Type.Object({ instance: Type.String({ minLength: 1, maxLength: 256 }) });
/** A console session id: the host's peer id, a dot, and the host-local id. */
const Session = Type.Object({ session: Type.String({ pattern: "^[\\w-]{1,128}\\.[\\w-]{1,64}$" }) });
const From = Type.Object({ from: Type.Optional(Type.Integer({ minimum: 0 })) });

/** Proxies VM serial and VNC consoles, and other instances' output, through any agent. */
export const consoleRoutes: FastifyPluginAsyncTypebox<{ queries: Queries; consoles?: Consoles }> = async (
  app,
  { queries, consoles },
) => {
  if (consoles === undefined) return;
  const splitSessionId = (session: string) => session.split(".") as [host: string, session: string];

  const open = {
    schema: { params: Named, body: ConsoleRequest, response: { 201: OpenedConsole } },
    config: CONSOLE_ACCESS,
  };
  app.post("/instances/:instance/console", open, async (request, reply) => {
    const instance = resolveInstance(queries.registry, request.params.instance);
    if (instance === undefined)
      throw new AppError("instance_not_found", { instance: request.params.instance });
    const { name, uuid, kind, host } = instance;
    const what = `open the console of ${name}`;
    const { isVm, hasOutput } = INSTANCE_KINDS[kind];
    const requested = request.body?.kind ?? "serial";
    if (!hasOutput) throw new AppError("change_refused", { what, reason: "it runs no program" });
    if (!isVm && requested === "vnc")
      throw new AppError("change_refused", { what, reason: "only virtual machines have a screen" });
    if (host === null) throw new AppError("change_refused", { what, reason: "it does not run" });
    const session = await consoles.open(host, uuid, isVm ? requested : "output");
    app.accessAudit.record(request, "console.open", `instances/${name}`);
    reply.code(201);
    return { session: `${host}.${session}`, read_only: !isVm };
  });

  const url = "/consoles/:session";
  const read = {
    schema: { params: Session, querystring: From, response: { 200: ConsolePiece } },
    config: IN_SESSION,
  };
  app.get(url, read, ({ params, query }) =>
    consoles.read(...splitSessionId(params.session), query.from ?? 0),
  );

  app.post(
    url,
    { schema: { params: Session, body: ConsoleInput }, config: IN_SESSION },
    async ({ params, body }, reply) => {
      await consoles.write(...splitSessionId(params.session), body.data);
      return reply.code(204).send();
    },
  );

  app.delete(url, { schema: { params: Session }, config: CONSOLE_ACCESS }, async ({ params }, reply) => {
    await consoles.close(...splitSessionId(params.session));
    return reply.code(204).send();
  });
};
