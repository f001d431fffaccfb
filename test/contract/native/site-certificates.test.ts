import { afterEach, beforeEach, expect, test } from "vitest";

import { epochMs } from "#shared/lib/time.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { acmeAccountOf } from "#shared/registry/queries/site-certificates.ts";
import { ADMIN, FakeApi } from "#test/support/fakes/fake-api.ts";
import { setAcme, setSites } from "#test/support/instances/site-fixture.ts";

const [SHOP, OWN] = ["shop.example.com", "own.example.com"];
let api: FakeApi;

const submit = async (command: Command) =>
  expect((await api.registry.submit(command, { by: "agent" })).result).toMatchObject({ ok: true });
const renew = (path: string, payload?: object) =>
  api.app.inject({
    method: "POST",
    url: `/muster/v1/certificates/${path}`,
    headers: ADMIN,
    ...(payload && { payload }),
  });
const requested = () => [
  api.registry.state.siteCertificates.get(SHOP)?.issued?.replacement?.revokes,
  acmeAccountOf(api.registry.state)?.leak !== undefined,
];

beforeEach(async () => {
  api = new FakeApi();
  await api.createCluster();
  setSites(api.registry.state, SHOP, { host: OWN, certificate: { secret: "own" } });
  const [at, thumbprint, directory] = [api.clock.now(), "1".repeat(43), "https://ca/dir"];
  await submit(setAcme({ accept_terms: "on", directory }));
  await submit({ type: "acme.track_names", used: [SHOP], unused: [], dropped: [], at });
  await submit({ type: "acme.set_account", directory, thumbprint, ciphertext: "key", instead_of: null });
  const certificate = { ciphertext: "pem", expires_at: epochMs(at + 86_400_000) };
  await submit({ type: "acme.issued", name: SHOP, attempt: 0, thumbprint, at, ...certificate });
});
afterEach(() => api[Symbol.asyncDispose]());

test.each([
  ["Shop.example.com/renew", undefined, [true, false]],
  [`${SHOP}/renew`, { revoke: false }, [false, false]],
  ["renew", {}, [true, true]],
])("POST %s with %j requests a revocation and a new account: %j", async (path, body, expected) => {
  const response = await renew(path, body);
  expect([response.statusCode, response.json(), requested()]).toEqual([202, { names: [SHOP] }, expected]);
  const { certificates } = (await api.app.inject({ url: "/muster/v1/certificates", headers: ADMIN })).json();
  expect(certificates).toMatchObject([{ is_renewing: false }, { is_renewing: true, state: "valid" }]);
});

test("a renewal that could not happen is refused", async () => {
  expect((await renew("other.example.com/renew", {})).statusCode).toBe(404);
  expect((await renew(`${OWN}/renew`, {})).body).toContain("is in the secret own");
  await submit(setAcme({ accept_terms: "off" }));
  expect((await renew("renew", {})).body).toContain("acme.accept_terms=on");
  expect(requested()).toEqual([undefined, false]);
});
