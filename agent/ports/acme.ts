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
  /** Whether the order can never yield a certificate. */
  readonly hasOrderEnded: boolean;
}

export interface PlacedOrder {
  readonly name: string;
  readonly url: string;
  /** The certificate's private key in PEM. */
  readonly key: string;
}

/** Talks to a CA (RFC 8555). Every call has a deadline, and rejects only if `signal` aborts. */
export interface AcmeClient {
  /** Places an order, for which the CA issues nothing until it is completed. */
  placeOrder(
    login: AcmeLogin,
    name: string,
    signal: AbortSignal,
  ): Promise<{ readonly url: string } | AcmeFailure>;
  /** Takes an order from any state to its chain in PEM. Repeated calls return the same certificate. */
  completeOrder(
    login: AcmeLogin,
    order: PlacedOrder,
    signal: AbortSignal,
  ): Promise<{ readonly chain: string } | AcmeFailure>;
}
