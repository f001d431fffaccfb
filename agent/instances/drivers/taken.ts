import { runTool } from "#agent/programs/tool.ts";

/** Returns the disk space that a directory tree occupies. */
export async function bytesUnder(folder: string): Promise<number> {
  const asked = ["du", "--summarize", "--one-file-system", "--block-size=1", "--", folder] as const;
  // `du` fails if files disappear while it runs, but still prints the total.
  const { stdout } = await runTool(asked).catch((error: unknown) => error as { readonly stdout?: string });
  return Number.parseInt(stdout ?? "", 10) || 0;
}
