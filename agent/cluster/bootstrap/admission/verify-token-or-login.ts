import type { JoinHello } from "#agent/cluster/bootstrap/protocol/join-messages.ts";
import type { JoinProofs, Scram, ScramBinding } from "#agent/ports/credentials.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { AppError, isKind } from "#shared/errors/app-error.ts";
import { findUserByName, usersByUid } from "#shared/registry/queries/users.ts";
import { loginOf } from "#shared/registry/permissions.ts";
import type { Login, User } from "#shared/registry/records/user.ts";

/** Timeout for refreshing the local registry before a join token is treated as unknown. */
const BARRIER_MS_MAX = 3000;

export interface Authenticated {
  /** The administrator in whose name the host joins. */
  readonly by: string;
  /** The authorizing user's login. Absent for a join token, which lapses with its creator's permissions. */
  readonly login?: Login;
  /** Id of the join token that this join consumes. */
  readonly token?: string;
  /** Signature that authenticates this agent to the joiner. Absent for a join by certificate. */
  readonly signature?: string;
}

/** Verifies that a joining host holds a password, join token or certificate. */
interface ProofChecker {
  readonly challenge: { nonce: string; salt?: string; n?: number; r?: number; p?: number };
  /**
   * Verifies a joining host's proof. Rejects with `WrongProof`, or with `access_denied` if the credentials are valid
   * but may not authorize a join. Token expiry and reuse are checked later, in
   * shared/registry/reducers/join-admission.ts.
   */
  check(proof: string, binding: ScramBinding): Promise<Authenticated>;
}

/** The joiner failed to authenticate. This may be a brute-force attempt, so it counts against the rate limit. */
export class WrongProof extends Error {
  override readonly name = "WrongProof";
  /** Error to send to the joining host. */
  readonly refusal: AppError;

  constructor(refusal = new AppError("access_denied", {})) {
    super(refusal.message);
    this.refusal = refusal;
  }
}

interface Deps {
  readonly scram: Scram;
  readonly proofs: JoinProofs;
  readonly registry: Registry;
}

export async function proofCheckerFor(deps: Deps, hello: JoinHello): Promise<ProofChecker> {
  const { means } = hello;
  switch (means.by) {
    case "password":
      return passwordChecker(deps, means.username, hello.client_nonce);
    case "token":
      return joinTokenChecker(deps, means.id);
    case "certificate":
      return certificateChecker(deps, means.chain);
  }
}

function passwordChecker({ scram, registry }: Deps, username: string, nonce: string): ProofChecker {
  const user = findUserByName(registry.state.users, username);
  const [reference] = usersByUid(registry.state);
  if (reference === undefined) throw new AppError("not_in_cluster", {});
  const server = scram.server({ username, nonce }, user?.verifier ?? null, reference.verifier);
  return {
    challenge: server.challenge,
    check: async (proof, binding) => {
      const signature = server.check(proof, binding);
      // The user may have been changed or deleted since the password challenge was sent.
      const current = findUserByName(registry.state.users, username);
      if (signature === null || current?.verifier.stored_key !== user?.verifier.stored_key)
        throw new WrongProof();
      const admin = requireAdministrator(current);
      return { by: admin.name, login: loginOf(admin), signature };
    },
  };
}

async function joinTokenChecker({ proofs, registry }: Deps, id: string): Promise<ProofChecker> {
  if (!registry.state.tokens.has(id)) await refresh(registry);
  return {
    challenge: { nonce: proofs.nonce() },
    check: async (proof, binding) => {
      const { state } = registry;
      const token = state.tokens.get(id);
      const signature = proofs.tokens.check(token?.keys ?? null, proof, binding);
      if (token === undefined) {
        const text = "the cluster does not know this join token; it may have been revoked";
        throw new WrongProof(new AppError("access_denied", {}, text));
      }
      if (signature === null) throw new WrongProof();
      return { by: token.createdBy, token: id, signature };
    },
  };
}

function certificateChecker({ proofs, registry }: Deps, chain: string): ProofChecker {
  return {
    challenge: { nonce: proofs.nonce() },
    check: async (signature, binding) => {
      const { state } = registry;
      const trustedCa = state.cluster?.trustedCa ?? "";
      if (trustedCa === "") {
        const text =
          "this cluster has no trusted CA for client certificates; set mtls_trusted_ca (PUT /v1/cluster), or join with a password or a join token";
        throw new AppError("access_denied", {}, text);
      }
      const name = await countDenialAsWrongProof(() =>
        proofs.certificates.holderOf({ chain, signature, binding, trustedCa }),
      );
      const user = requireAdministrator(
        state.users.get(name) ?? null,
        `the certificate belongs to ${name}; `,
      );
      return { by: name, login: loginOf(user) };
    },
  };
}

async function countDenialAsWrongProof(work: () => Promise<string>): Promise<string> {
  try {
    return await work();
  } catch (error) {
    if (isKind(error, "access_denied")) throw new WrongProof(error);
    throw error;
  }
}

function requireAdministrator(user: User | null, prefix = ""): User {
  if (user?.role === "admin") return user;
  throw new AppError("access_denied", {}, `${prefix}only an administrator may add a host to the cluster`);
}

/** Refreshes the local registry, as the token may be brand new. Without quorum the local state is used as is. */
async function refresh(registry: Registry): Promise<void> {
  await registry.readBarrier({ timeoutMs: BARRIER_MS_MAX }).catch(() => undefined);
}
