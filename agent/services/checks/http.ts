import { request as httpRequest, type IncomingMessage } from "node:http";
import { request as httpsRequest } from "node:https";

import { SOFTWARE_VERSION } from "#shared/lib/version-constants.ts";
import type { HttpCheckSetting } from "#shared/services/service-config.ts";
import { fail, pass, type Check } from "./check-interface.ts";

const TOO_MANY_REQUESTS = 429;

/** An HTTP health check that passes on an expected status. By default 2xx and 3xx pass, and 429 only warns. */
export function httpCheck({ url, insecure, method, headers: own, body, expected }: HttpCheckSetting): Check {
  return async ({ signal, begin }) => {
    begin();
    const response = await new Promise<IncomingMessage>((resolve, reject) => {
      const request = url.startsWith("https:") ? httpsRequest : httpRequest;
      const headers = { "user-agent": `muster/${SOFTWARE_VERSION}`, connection: "close", ...own };
      const options = { agent: false, method, headers, rejectUnauthorized: !insecure, signal };
      request(url, options, resolve)
        .on("error", reject)
        .end(body ?? undefined);
    });
    response.on("error", () => undefined).destroy();
    const { statusCode = 0, statusMessage = "" } = response;
    const statusLine = `HTTP ${statusCode} ${statusMessage}`;
    if (expected !== null)
      return expected.includes(statusCode)
        ? pass(statusLine)
        : fail(`${statusLine}, expected ${describeStatuses(expected)}`);
    if (statusCode === TOO_MANY_REQUESTS) return { state: "warning", output: statusLine };
    return statusCode >= 200 && statusCode < 400 ? pass(statusLine) : fail(statusLine);
  };
}

/** Names a whole class of statuses as `2xx`, and any other run of more than two as `200-204`. */
function describeStatuses(statuses: readonly number[]): string {
  const runs: [first: number, last: number][] = [];
  for (const status of statuses) {
    const run = runs.at(-1);
    if (run?.[1] === status - 1 && status % 100 !== 0) run[1] = status;
    else runs.push([status, status]);
  }
  const describe = ([first, last]: (typeof runs)[number]): string => {
    if (last - first === 99) return `${first / 100}xx`;
    return first === last ? String(first) : `${first}${last - first === 1 ? " or " : "-"}${last}`;
  };
  return runs.map(describe).join(" or ");
}
