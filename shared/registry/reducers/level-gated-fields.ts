import type { TObject, TSchema } from "typebox";

const SINCE = "since";

/**
 * Marks a command field added at a later rules level. Older agents silently drop it, so below that level it must not be
 * sent and is ignored.
 */
export function newSince<S extends TSchema>(level: number, field: S): S {
  return Object.assign(field, { [SINCE]: level });
}

/** Returns a command's `newSince` fields with their levels. Only top-level fields can be gated. */
export function levelGatedFields({
  properties,
}: TObject): readonly (readonly [field: string, level: number])[] {
  return Object.entries(properties).flatMap(([field, schema]) => {
    const level = (schema as { readonly [SINCE]?: number })[SINCE];
    return level === undefined ? [] : [[field, level] as const];
  });
}
