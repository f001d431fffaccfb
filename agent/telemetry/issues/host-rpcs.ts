import { Type } from "typebox";

import { badRequest, defineRpc, peerRefused, type CallOptions, type Rpc } from "#agent/lib/rpc.ts";
import type { Transport } from "#agent/ports/mesh-transport.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { Curves } from "#shared/contract/dashboard.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { PortProbe } from "#shared/issues/doctor-checks.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { LOG_LINES_MAX, ROUND_TRIP_HOSTS_MAX } from "#shared/lib/limits.ts";
import { KeptOutput, KeptOutputQuery, KEPT_OUTPUTS_LISTED_MAX } from "#shared/model/kept-output.ts";
import { nameOf } from "#shared/registry/queries/members.ts";

const Cursor = Type.String({ maxLength: 500 });
const LogRange = Type.Object({ lines: Type.Integer({ minimum: 1, maximum: LOG_LINES_MAX }), cursor: Cursor });
const LogText = Type.Object({ text: Type.String(), cursor: Cursor });
const OutputRequest = Type.Object({
  kind: Type.Enum(["database", "instance"]),
  uuid: Type.String({ maxLength: 128 }),
  ...LogRange.properties,
  fromStart: Type.Optional(Type.Literal(true)),
  prefersKept: Type.Optional(Type.Literal(true)),
});
const Applied = Type.Object({ applied: Type.Integer() });
const PortProbes = Type.Object({ knocks: Type.Array(PortProbe, { maxItems: 16 }) });

const ERRORS = {
  onBadRequest: badRequest("body", "has an unknown format"),
  onBadResponse: peerRefused("the response has an unknown format"),
};

/** Requests for a host's diagnostic data, which is not gossiped. */
export const RPC = {
  readLog: defineRpc("host.log", "bulk", { request: LogRange, response: LogText, ...ERRORS }),
  waitForLog: defineRpc("host.logged", "bulk", { request: Type.Object({ cursor: Cursor }), ...ERRORS }),
  readOutput: defineRpc("host.output", "bulk", { request: OutputRequest, response: LogText, ...ERRORS }),
  keptOutputs: defineRpc("host.kept_outputs", "bulk", {
    request: KeptOutputQuery,
    response: Type.Object({ outputs: Type.Array(KeptOutput, { maxItems: KEPT_OUTPUTS_LISTED_MAX }) }),
    ...ERRORS,
  }),
  applied: defineRpc("host.applied", "bulk", { response: Applied, ...ERRORS }),
  probePorts: defineRpc("host.knock", "bulk", { response: PortProbes, ...ERRORS }),
  curves: defineRpc("host.curves", "bulk", { response: Curves, ...ERRORS }),
  roundTrips: defineRpc("host.round_trips", "bulk", {
    request: Type.Object({ peers: Type.Array(Type.String(), { maxItems: ROUND_TRIP_HOSTS_MAX }) }),
    response: Type.Object({ rtt_ms: Type.Array(Type.Union([Type.Number(), Type.Null()])) }),
    onBadRequest: () => ({ rtt_ms: [] }),
  }),
};

/** Calls a host for a user: errors name the host. */
export async function queryHost<Request, Response>(
  deps: { readonly transport: Pick<Transport, "request">; readonly registry: Pick<Registry, "state"> },
  host: MemberId,
  rpc: Rpc<Request, Response>,
  request: Request,
  options: CallOptions,
): Promise<Response> {
  const peer = nameOf(deps.registry.state, host);
  const body = await rpc.send(deps.transport, host, request, options).catch(() => {
    throw new AppError("peer_unreachable", { peer });
  });
  return rpc.parseResponse(body, peer);
}
