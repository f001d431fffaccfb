import { once } from "node:events";
import { createInterface } from "node:readline";

import { failureOf } from "./ca-problems.ts";
import { CaSession } from "./ca-session.ts";
import type { ChildRequest } from "./child-client.ts";

// Makes one call to a CA. A child process, so that the agent never loads the ACME library. It ends with the agent,
// which keeps its stdin open.

const input = createInterface(process.stdin).on("close", () => process.exit(1));
const [line] = (await once(input, "line")) as [string];
const { login, roots, call } = JSON.parse(line) as ChildRequest;
const session = new CaSession(login, roots);
const result = "url" in call ? session.completeOrder(call) : session.placeOrder(call.name);
process.stdout.write(JSON.stringify(await result.catch(failureOf)), () => process.exit(0));
