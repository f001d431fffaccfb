import type { DocumentPath } from "#shared/contract/check-document.ts";
import type { InstanceSpec } from "#shared/contract/manifest-fields.ts";
import { shellWordsOf } from "#shared/lib/shell-words.ts";
import { COMMAND_WORDS_MAX } from "#shared/registry/records/instance.ts";
import { invalid } from "./draft.ts";

/** Returns a spec's `entrypoint` as a list. An empty one, which removes the image's, becomes `[""]`, as in Docker. */
export function storedEntrypoint(
  path: DocumentPath,
  given: InstanceSpec["entrypoint"],
): { readonly entrypoint?: string[] } {
  if (given === undefined || given === null) return {};
  const words = typeof given === "string" ? shellWordsOf(given) : given;
  if (words === null) throw invalid([...path, "entrypoint"], "has a quote that is not closed");
  if (words.length > COMMAND_WORDS_MAX)
    throw invalid([...path, "entrypoint"], `must have at most ${COMMAND_WORDS_MAX} words`);
  return { entrypoint: words.length === 0 ? [""] : words };
}
