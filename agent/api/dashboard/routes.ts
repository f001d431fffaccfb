import type { FastifyPluginAsyncTypebox } from "@fastify/type-provider-typebox";
import type { FastifyReply, FastifyRequest } from "fastify";
import { Type } from "typebox";

import { quotaKeyOf } from "#agent/api/auth/callers.ts";
import { OPEN, READ_CLUSTER } from "#agent/api/native/route-access.ts";
import { Watching, WatchRequest } from "#shared/contract/dashboard.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { EVENT_STREAMS_MAX } from "#shared/lib/limits.ts";
import { FairShareLimiter } from "#shared/lib/fair-share-limiter.ts";

import type { ServedFile } from "./static-files.ts";
import type { LiveDeps, LiveStreams } from "./live-streams.ts";

const ACCEPTS_GZIP = /\bgzip\b(?!\s*;\s*q=0(?:\.0*)?\s*(?:,|$))/;

/** Serves the dashboard's static files, which hold no cluster data, and its live stream. Both load lazily. */
export const dashboardRoutes: FastifyPluginAsyncTypebox<LiveDeps> = async (app, deps) => {
  let files: Promise<ReadonlyMap<string, ServedFile>> | null = null;
  const send = async (request: FastifyRequest, reply: FastifyReply, name: string): Promise<FastifyReply> => {
    files ??= import("./static-files.ts")
      .then(({ loadFiles }) => loadFiles())
      .catch((error: unknown) => {
        files = null;
        throw error;
      });
    const file = (await files).get(name);
    if (file === undefined) throw new AppError("not_found", { what: `the file ${name}` });
    reply.headers(file.headers);
    if (!ACCEPTS_GZIP.test(request.headers["accept-encoding"] ?? "")) return reply.send(file.plain);
    return reply.header("content-encoding", "gzip").send(file.gzipped);
  };
  app.get("/dashboard", { config: OPEN }, (request, reply) => send(request, reply, "index.html"));
  app.get<{ Params: { file: string } }>("/dashboard/:file", { config: OPEN }, (request, reply) =>
    send(request, reply, request.params.file),
  );

  let loaded: Promise<LiveStreams> | null = null;
  const slots = new FairShareLimiter(EVENT_STREAMS_MAX);
  app.addHook("preClose", async () => (await loaded)?.[Symbol.dispose]());
  app.get("/live", { config: { ...READ_CLUSTER, routine: "stream" } }, async (request, reply) => {
    if (request.method === "HEAD") return reply.type("text/event-stream").send();
    const streams = await (loaded ??= import("./live-streams.ts").then(
      (imported) => new imported.LiveStreams(deps),
    ));
    const out = reply.raw;
    if (out.closed) return reply.hijack();
    const release = slots.take(quotaKeyOf(request));
    if (release === null) throw new AppError("overloaded", { what: "the number of event streams" });
    reply.type("text/event-stream").hijack();
    out.writeHead(200, reply.getHeaders() as Record<string, string>);
    out.on("close", release).on("error", () => out.destroy());
    streams.add(request, out);
  });

  const params = Type.Object({ id: Type.String({ maxLength: 64 }) });
  const schema = { params, body: WatchRequest, response: { 200: Watching } };
  app.put("/live/:id", { schema, config: { ...READ_CLUSTER, routine: "probe" } }, async (request) => {
    const refused = (await loaded)?.watch(request.params.id, request, request.body.watch) ?? null;
    if (refused === null) throw new AppError("not_found", { what: "that stream" });
    return { refused };
  });
};
