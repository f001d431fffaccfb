import type { FastifyReply, FastifyRequest } from "fastify";

import { quotaKeyOf } from "#agent/api/auth/caller-network-origin.ts";
import { EVENT_STREAM_HEADERS } from "#agent/api/native/event-stream.ts";
import { defineRoutes, OPEN, READ_CLUSTER } from "#agent/api/native/route-access.ts";
import { returnsText } from "#agent/api/openapi/operation.ts";
import type { Principal } from "#agent/api/ports.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { EVENT_STREAMS_MAX } from "#shared/lib/limits.ts";
import { FairShareLimiter } from "#shared/lib/fair-share-limiter.ts";

import { clusterOverviewOf } from "./cluster-overview.ts";
import type { ServedFile } from "./static-files.ts";
import type { LiveStreams } from "./live-streams.ts";

const PAGE = "index.html";
const ACCEPTS_GZIP = /\bgzip\b(?!\s*;\s*q=0(?:\.0*)?\s*(?:,|$))/;

/** Serves the dashboard's static files, which hold no cluster data, and its live stream. Both load lazily. */
export const dashboardRoutes = defineRoutes("Dashboard", (route, deps, app) => {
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
    if (name === PAGE) return reply.send(withAssetLinks(file.plain.toString(), request.originalUrl));
    if (!ACCEPTS_GZIP.test(request.headers["accept-encoding"] ?? "")) return reply.send(file.plain);
    return reply.header("content-encoding", "gzip").send(file.gzipped);
  };
  route("GET /dashboard", OPEN)
    .describe("getDashboard", "Get the dashboard page, which is also served to browsers at `/`")
    .with(returnsText("text/html"))
    .handle((request, reply) => send(request, reply, PAGE));
  route("GET /dashboard/:file", OPEN)
    .describe("getDashboardFile", "Get a script, style sheet or icon of the dashboard")
    .with({ pathParams: { file: "File name, as referenced by the dashboard page." }, ...returnsText("*/*") })
    .handle((request, reply) => send(request, reply, request.params.file));

  const slots = app.routeState(() => new FairShareLimiter(EVENT_STREAMS_MAX));
  const live = app.routeState((resources) => {
    const state: { loaded?: Promise<LiveStreams> } = {};
    return resources.adopt(state, async ({ loaded }) => (await loaded)?.[Symbol.dispose]());
  });
  route("GET /live", { ...READ_CLUSTER, routine: "stream" })
    .describe(
      "streamPictures",
      "Stream the state of hosts, quorum and issues",
      returnsText("text/event-stream"),
    )
    .about(`Server-Sent Events, each with JSON as its data:

- \`stream\` \`{id}\`: sent first; the ID is for \`PUT live/{id}\`.
- \`picture\` \`{cluster, host, user, leader, quorum, voters, hosts, issues, more}\`: the cluster overview, sent on connect and on every change.
- \`answer\` \`{url, status, body}\`: the response to a GET of a watched path, sent initially and on every change.
- \`picture_patch\` \`{patch}\`, \`answer_patch\` \`{url, patch}\`: sent instead of the full event when a patch is shorter.
- \`unwatched\` \`{url}\`: no more patches will be sent for this path.
- \`changed\` \`{topics}\`: these parts of the registry have changed.
- \`beat\` \`{}\`: a heartbeat, sent every five seconds.

A patch has one of three forms. \`{is}\` replaces the value. \`{at}\` patches an object, with pairs of a key and its patch. \`{from, to, at, add}\` keeps that slice of a list or string, applies the patches in \`at\` by index, and appends \`add\`. The stream closes when its credentials are no longer valid or the user's role changes.`)
    .handle(async (request, reply) => {
      if (request.method === "HEAD") return reply.headers(EVENT_STREAM_HEADERS).send();
      const streams = await (live.loaded ??= import("./live-streams.ts").then(
        (imported) => new imported.LiveStreams(deps),
      ));
      const out = reply.raw;
      if (out.closed) return reply.hijack();
      const release = slots.take(quotaKeyOf(request));
      if (release === null) throw new AppError("overloaded", { what: "the number of event streams" });
      reply.headers(EVENT_STREAM_HEADERS).hijack();
      out.writeHead(200, reply.getHeaders() as Record<string, string>);
      out.on("close", release).on("error", () => out.destroy());
      streams.add(request, out);
    });

  route("GET /live-snapshot", { ...READ_CLUSTER, routine: "probe" })
    .describe("getLiveSnapshot", "Get the state of hosts, quorum and issues once")
    .about("The dashboard polls this if a proxy holds back the events of `GET live`.")
    .handle(async ({ principal }) => {
      const { name, role } = principal as Principal;
      const picture = { ...clusterOverviewOf(deps.queries, deps.issues), user: { name, role } };
      return { picture, index: deps.queries.status().applied };
    });

  route("PUT /live/:id", { ...READ_CLUSTER, routine: "probe" })
    .describe("watchPaths", "Set the paths that one of your event streams watches")
    .with({ pathParams: { id: "Stream ID, from the `stream` event." } })
    .about(
      "Accepts up to 64 paths. Only these kinds of dashboard data can be watched: hosts, graphs, databases, instances, usage, services, status and logs. Each path is read with the permissions of the user who opened the stream.",
    )
    .handle(async (request) => {
      const refused = (await live.loaded)?.watch(request.params.id, request, request.body.watch) ?? null;
      if (refused === null) throw new AppError("not_found", { what: "the event stream" });
      return { refused };
    });
});

/** Links the page's assets relative to its URL, because a proxy may serve the agent under a path that it never sees. */
function withAssetLinks(page: string, url: string): string {
  const depth = url.replace(/\?.*/s, "").split("/").length - 2;
  return page.replaceAll('="./', `="${"../".repeat(depth)}muster/v1/dashboard/`);
}
