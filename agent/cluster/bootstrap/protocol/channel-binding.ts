import type { CopyChallenge, CopyHello } from "./registry-copy-messages.ts";
import type { JoinChallenge, JoinHello } from "./join-messages.ts";
import type { ScramBinding } from "#agent/ports/credentials.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { canonicalJson } from "#shared/lib/canonical-json.ts";

// Channel binding: besides the SCRAM exchange, a proof covers the authenticated peer ids and the full hello and
// challenge, so a proof relayed by a man in the middle is invalid. The leading label prevents reusing a join proof for
// a registry download, or vice versa.

export function joinBinding(
  joiner: MemberId,
  sponsor: MemberId,
  hello: JoinHello,
  challenge: JoinChallenge,
): ScramBinding {
  return binding("muster join", joiner, sponsor, hello, challenge);
}

export function copyBinding(
  client: MemberId,
  server: MemberId,
  hello: CopyHello,
  challenge: CopyChallenge,
): ScramBinding {
  return binding("muster copy", client, server, hello, challenge);
}

function binding(
  label: string,
  client: MemberId,
  server: MemberId,
  hello: JoinHello | CopyHello,
  challenge: JoinChallenge | CopyChallenge,
): ScramBinding {
  return [label, client, server, challenge.cluster_id, canonicalJson(hello), canonicalJson(challenge)];
}
