import { SiteCertificate, SiteCertificateList } from "#shared/contract/certificates.ts";

/** The native routes for the certificates of sites. */
export const CERTIFICATE_ROUTES = {
  "GET /certificates": { response: { 200: SiteCertificateList } },
  "POST /certificates/:name/retry": { response: { 200: SiteCertificate } },
};
