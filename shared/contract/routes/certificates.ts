import {
  RenewalRequest,
  RequestedRenewal,
  SiteCertificate,
  SiteCertificateList,
} from "#shared/contract/certificates.ts";

/** The native routes for the certificates of sites. */
export const CERTIFICATE_ROUTES = {
  "GET /certificates": { response: { 200: SiteCertificateList } },
  "POST /certificates/:name/retry": { response: { 200: SiteCertificate } },
  "POST /certificates/:name/renew": { body: RenewalRequest, response: { 202: RequestedRenewal } },
  "POST /certificates/renew": { body: RenewalRequest, response: { 202: RequestedRenewal } },
};
