// Serves a greeting over HTTP and HTTPS on loopback, and prints the two ports.
// /handshakes returns the number of TLS handshakes so far. Usage: node http_server.js KEY CERTIFICATE
const { once } = require('node:events');
const { readFileSync } = require('node:fs');
const http = require('node:http');
const https = require('node:https');

let handshakes = 0;

function respond(request, response) {
  response.setHeader('Content-Type', 'text/plain');
  response.end(request.url === '/handshakes' ? String(handshakes) : 'Hello, world!\n');
}

async function listen(server) {
  await once(server.listen(0, '127.0.0.1'), 'listening');
  return server.address().port;
}

const [key, cert] = process.argv.slice(2).map((path) => readFileSync(path));
const secure = https.createServer({ key, cert }, respond).on('secureConnection', () => handshakes++);
Promise.all([http.createServer(respond), secure].map(listen)).then((ports) => console.log(ports.join(' ')));
