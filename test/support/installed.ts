import { Bundle } from "./bundle.ts";

/** Makes the agent as it is installed, once for all projects that start whole agents: from its sources each takes twice as long to start. */
export default async function makeInstalled(): Promise<(() => Promise<void>) | undefined> {
  if (process.env["MUSTER_TEST_MAIN"] !== undefined) return undefined;
  const bundle = await Bundle.make();
  process.env["MUSTER_TEST_MAIN"] = bundle.main;
  process.env["MUSTER_TEST_COMPILED"] = bundle.compiled;
  return () => bundle[Symbol.asyncDispose]();
}
