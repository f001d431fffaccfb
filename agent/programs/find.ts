import { access, constants } from "node:fs/promises";
import { delimiter, join } from "node:path";

/** Whether this host has a program: a path, or a name that is looked for as a shell does. */
export async function hasProgram(program: string): Promise<boolean> {
  return (await findProgram(program)) !== null;
}

/** Where this host has it; null: it has none. */
async function findProgram(program: string): Promise<string | null> {
  const folders = program.includes("/") ? [""] : (process.env["PATH"] ?? "").split(delimiter);
  for (const folder of folders) {
    const path = folder === "" ? program : join(folder, program);
    const found = await access(path, constants.X_OK).then(
      () => true,
      () => false,
    );
    if (found) return path;
  }
  return null;
}

/** The first of these names by which this host has a program, and where; null: it has none of them. */
export async function firstProgram(
  names: readonly string[],
): Promise<{ readonly name: string; readonly path: string } | null> {
  for (const name of names) {
    const path = await findProgram(name);
    if (path !== null) return { name, path };
  }
  return null;
}
