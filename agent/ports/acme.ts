/** An account at a CA. It is registered, with the terms accepted, when it is first used. */
export interface AcmeLogin {
  readonly directory: string;
  readonly email: string | null;
  /** The account's private key in PEM. */
  readonly accountKey: string;
}

export interface AcmeFailure {
  /** One line of bounded length, with control characters escaped. */
  readonly reason: string;
  /** The time that the CA named in `Retry-After`, or 0. */
  readonly retryAfter: number;
  /** Whether repeating the call is useless: an order can then never yield a certificate. */
  readonly isFinal: boolean;
}

export interface PlacedOrder {
  readonly name: string;
  readonly url: string;
  /** The certificate's private key in PEM. */
  readonly key: string;
}

export interface NewOrder {
  readonly name: string;
  /** The chain in PEM that the order replaces, if it is from the same CA. */
  readonly replaces: string | null;
}

export interface RenewalInfo {
  /** When the CA wants the certificate renewed; null if it does not say. */
  readonly window: { readonly start: number; readonly end: number } | null;
  /** The time that the CA named for the next request, or 0. */
  readonly retryAfter: number;
}

/** Talks to a CA (RFC 8555). Every call has a deadline, and rejects only if `signal` aborts. */
export interface AcmeClient {
  /** Places an order, for which the CA issues nothing until it is completed. */
  placeOrder(
    login: AcmeLogin,
    order: NewOrder,
    signal: AbortSignal,
  ): Promise<{ readonly url: string } | AcmeFailure>;
  /** Takes an order from any state to its chain in PEM. Repeated calls return the same certificate. */
  completeOrder(
    login: AcmeLogin,
    order: PlacedOrder,
    signal: AbortSignal,
  ): Promise<{ readonly chain: string } | AcmeFailure>;
  /** Revokes a certificate for key compromise, unless it is revoked. `pem` has its chain and its key. */
  revoke(directory: string, pem: string, signal: AbortSignal): Promise<AcmeFailure | null>;
  /** Deactivates an account for good, unless it is deactivated. */
  deactivateAccount(login: AcmeLogin, signal: AbortSignal): Promise<AcmeFailure | null>;
  /** Returns the renewal information (RFC 9773) of each chain in PEM. */
  renewalInfo(
    directory: string,
    chains: readonly string[],
    signal: AbortSignal,
  ): Promise<readonly (RenewalInfo | AcmeFailure)[] | AcmeFailure>;
}
