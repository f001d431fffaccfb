import { X509Certificates } from "./certificate-validator.ts";
import { newNonce } from "./scram-keys.ts";
import { RandomTokenSecrets } from "./token-secrets.ts";
import type { JoinProofs } from "#agent/ports/credentials.ts";

/** Creates the join token and certificate verifiers. They are stateless, so one set serves an agent. */
export function joinProofs(): JoinProofs {
  return { nonce: newNonce, tokens: new RandomTokenSecrets(), certificates: new X509Certificates() };
}
