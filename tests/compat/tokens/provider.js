// An OpenID Connect provider on loopback, over HTTPS: `node provider.js PORT FOLDER ALGORITHM...`.
// It publishes one key for each algorithm, kept in FOLDER, and signs access tokens with the last.
'use strict';

const { generateKeyPairSync } = require('node:crypto');
const fs = require('node:fs');
const https = require('node:https');

const [port, folder, ...algorithms] = process.argv.slice(2);
const USUAL_RESOURCE = 'urn:test:valid';

function key(alg) {
  const file = `${folder}/${alg}.json`;
  if (!fs.existsSync(file)) {
    const { privateKey } = alg.startsWith('ES')
      ? generateKeyPairSync('ec', { namedCurve: `P-${alg.slice(2)}` })
      : generateKeyPairSync('rsa', { modulusLength: 2048 });
    fs.writeFileSync(file, JSON.stringify({ ...privateKey.export({ format: 'jwk' }), alg, use: 'sig' }));
  }
  return JSON.parse(fs.readFileSync(file, 'utf8'));
}

// A client asks for an unusual token by its resource indicator.
function customize(context, _token, { payload }) {
  const [kind, amount] = (context.oidc.params.resource ?? USUAL_RESOURCE).split(':').slice(2);
  if (kind === 'expired') Object.assign(payload, { iat: payload.iat - 3600, exp: payload.iat - Number(amount) });
  if (kind === 'padded') payload.padding = 'x'.repeat(Number(amount));
}

const alg = algorithms.at(-1);
const client = { redirect_uris: [], response_types: [], id_token_signed_response_alg: alg };
const configuration = {
  jwks: { keys: algorithms.map(key) },
  enabledJWA: { idTokenSigningAlgValues: algorithms },
  cookies: { keys: ['test'] },
  clients: [
    { ...client, client_id: 'app', client_secret: 'test', grant_types: ['client_credentials'] },
    { ...client, client_id: 'psql', token_endpoint_auth_method: 'none', grant_types: ['urn:ietf:params:oauth:grant-type:device_code'] },
  ],
  formats: { customizers: { jwt: customize } },
  features: {
    clientCredentials: { enabled: true },
    deviceFlow: { enabled: true },
    resourceIndicators: {
      defaultResource: () => USUAL_RESOURCE,
      useGrantedResource: () => true,
      getResourceServerInfo: (_context, resource) => ({
        scope: 'sql',
        audience: resource === 'urn:test:other' ? 'other-db' : 'shop-db',
        accessTokenFormat: 'jwt',
        accessTokenTTL: 3600,
        jwt: { sign: { alg } },
      }),
    },
  },
};

// NODE_PATH applies to `require.resolve`, but not to `import`.
import(require.resolve('oidc-provider')).then(({ Provider }) => {
  const provider = new Provider(`https://127.0.0.1:${port}`, configuration);
  const tls = { key: fs.readFileSync(`${folder}/server.key`), cert: fs.readFileSync(`${folder}/server.crt`) };
  https.createServer(tls, provider.callback()).listen(Number(port), '127.0.0.1', () => console.log('listening'));
});
process.stdin.on('end', () => process.exit()).resume();
