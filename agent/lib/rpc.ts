import { Type, type Static, type TSchema } from "typebox";
import { Value } from "typebox/value";

import type { StreamClass, Transport, Wire } from "#agent/ports/mesh-transport.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { lazyValidator } from "#shared/lib/lazy-validator.ts";

/** Names an offer of `ByteStreams`. */
export const StreamTicket = Type.String({ maxLength: 64 });

/** A value that is only serialized, and may therefore be read-only at any depth. */
type Outgoing<T> = T extends object ? { readonly [K in keyof T]: Outgoing<T[K]> } : T;

export type CallOptions = Parameters<Transport["request"]>[4] & { readonly stream?: StreamClass };
type Call<Request, Result> = (
  transport: Pick<Transport, "request">,
  to: MemberId,
  request: Request | Outgoing<Request>,
  options: CallOptions,
) => Promise<Result>;

/** A mesh request method, typed for both its caller and its handler. */
export interface Rpc<Request, Response> {
  readonly method: string;
  /** Sends a request and validates the response. */
  readonly call: Call<Request, Response>;
  /** Sends a mesh request but leaves validating the response to the caller. This saves a promise on hot paths. */
  readonly send: Call<Request, Wire>;
  readonly parseResponse: (body: unknown, peer: string) => Response;
  /** Registers the RPC method's handler, which receives only valid requests. */
  readonly handle: (
    transport: Pick<Transport, "onRequest">,
    handler: (
      request: Request,
      from: MemberId,
      signal: AbortSignal,
    ) => Outgoing<Response> | Promise<Response | Outgoing<Response>>,
  ) => void;
}

interface RpcSpec<Request extends TSchema, Response extends TSchema> {
  /** RPC schemas must allow unknown fields, which newer agents may add. Without a schema, any body is accepted. */
  readonly request?: Request;
  readonly response?: Response;
  /** Handlers for invalid RPC bodies throw or substitute a response. By default, `bad_request` names the field. */
  readonly onBadRequest?: (from: MemberId) => NoInfer<Static<Response>>;
  readonly onBadResponse?: (peer: string) => NoInfer<Static<Response>>;
}

export function defineRpc<Request extends TSchema, Response extends TSchema>(
  method: string,
  stream: StreamClass,
  spec: RpcSpec<Request, Response>,
): Rpc<Static<Request>, Static<Response>> {
  const { request = {} as Request, response = {} as Response, onBadRequest, onBadResponse } = spec;
  const requests = lazyValidator<TSchema>(request);
  const responses = lazyValidator<TSchema>(response);
  const send: Call<unknown, Wire> = (transport, to, body, options) =>
    transport.request(to, options.stream ?? stream, method, body as Wire, options);
  const parseResponse = (body: unknown, peer: string): Static<Response> => {
    if (responses.Check(body)) return body as Static<Response>;
    if (onBadResponse === undefined) throw malformedError(response, body);
    return onBadResponse(peer);
  };
  return {
    method,
    send,
    parseResponse,
    call: async (transport, to, body, options) => parseResponse(await send(transport, to, body, options), to),
    handle: (transport, handler) =>
      transport.onRequest(method, async (from, body, signal) => {
        if (requests.Check(body)) return handler(body as Static<Request>, from, signal);
        if (onBadRequest === undefined) throw malformedError(request, body);
        return onBadRequest(from);
      }),
  };
}

/** Returns a callback for `onBadRequest` or `onBadResponse` that throws `bad_request`. */
export function badRequest(field: string, rule: string): () => never {
  return () => {
    throw new AppError("bad_request", { field, rule });
  };
}

/** Returns a callback for an invalid RPC body that throws `peer_refused`. */
export function peerRefused(reason: string): (peer: string) => never {
  return (peer) => {
    throw new AppError("peer_refused", { peer, reason });
  };
}

/** Returns a `bad_request` error that names the first field to violate the schema. */
export function malformedError(schema: TSchema, input: unknown): AppError {
  const [firstError] = Value.Errors(schema, input);
  const field = firstError?.instancePath.slice(1).replaceAll("/", ".") ?? "";
  return new AppError("bad_request", { field: field === "" ? "body" : field, rule: "is malformed" });
}
