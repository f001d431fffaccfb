import { once } from "node:events";
import { createInterface } from "node:readline";

import { failureOf } from "./ca-problems.ts";
import { CaSession } from "./ca-session.ts";
import type { ChildRequest } from "./child-client.ts";
import { fetchRenewalInfo } from "./renewal-info.ts";

// Makes one call to a CA. A child process, so that the agent never loads the ACME library. It ends with the agent,
// which keeps its stdin open.

const input = createInterface(process.stdin).on("close", () => process.exit(1));
const [line] = (await once(input, "line")) as [string];
const result = await perform(JSON.parse(line) as ChildRequest).catch(failureOf);
process.stdout.write(JSON.stringify(result), () => process.exit(0));

async function perform({ roots, ...call }: ChildRequest): Promise<unknown> {
  switch (call.do) {
    case "place":
      return new CaSession(call.login, roots).placeOrder(call.order);
    case "complete":
      return new CaSession(call.login, roots).completeOrder(call.order);
    case "deactivate":
      return new CaSession(call.login, roots).deactivateAccount();
    case "revoke":
      return CaSession.revoke({ directory: call.directory, roots }, call.pem);
    case "ask":
      return fetchRenewalInfo({ directory: call.directory, roots }, call.chains);
  }
}
