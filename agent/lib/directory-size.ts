import { runTool } from "./run-tool.ts";

export async function directorySizeBytes(directory: string): Promise<number> {
  const command = ["du", "--summarize", "--one-file-system", "--block-size=1", "--", directory] as const;
  // `du` fails if files disappear while it runs, but still prints the total.
  const { stdout } = await runTool(command).catch((error: unknown) => error as { readonly stdout?: string });
  return Number.parseInt(stdout ?? "", 10) || 0;
}
