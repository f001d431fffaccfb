import type { Login } from "#agent/databases/engines/engine-interface.ts";
import { PipelineConnection } from "#agent/lib/redis-pipeline-connection.ts";
import { ENGINE_CALL_MS } from "#shared/lib/limits.ts";
import type { Access } from "./connection-credentials.ts";
import { printable } from "./source-connection.ts";

/** Logs in, and counts the keys. */
export async function queryRedisAs(
  { name, password }: Login,
  endpoint: { readonly host: string; readonly port: number },
  { tls, renamed }: Access,
): Promise<void> {
  const connection = new PipelineConnection({ ...endpoint, tls, renamed: Object.fromEntries(renamed) });
  connection.socket.setTimeout(ENGINE_CALL_MS);
  try {
    const replies = await connection.send([["AUTH", name, password], ["DBSIZE"]]);
    const error = replies.find((reply) => reply instanceof Error);
    // The error for an unknown command goes on to quote its arguments.
    if (error !== undefined) throw new Error(printable(error.message.split(/['`]/, 1)[0] ?? ""));
  } finally {
    connection.socket.destroy();
  }
}
