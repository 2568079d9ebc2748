// node app.js NAME HOST:PORT
// A web app with all of Node's defaults, such as closing idle connections after 5 s.
const crypto = require('crypto');
const fs = require('fs');
const http = require('http');

const [name, addr] = process.argv.slice(2);
const [host, port] = addr.split(':');
let listeners = [];

const routes = {
  '/'(req, res) {
    res.setHeader('Content-Type', 'text/plain');
    res.setHeader('Access-Control-Allow-Origin', req.headers.origin || '*');
    res.setHeader('Access-Control-Allow-Credentials', 'true');
    res.setHeader('Timing-Allow-Origin', '*');
    req.resume().on('end', () => res.end(name));
  },

  '/request'(req, res) {
    res.end(JSON.stringify({ url: req.url, headers: req.headers }));
  },

  // Prints the request before it answers, so that the output is complete also after SIGKILL.
  '/count'(req, res) {
    fs.writeSync(1, `${req.method} ${req.headers['x-request-id']}\n`);
    req.resume().on('end', () => setTimeout(() => res.end(name), 20));
  },

  // Answers with the length and the checksum of the body.
  '/upload'(req, res) {
    const hash = crypto.createHash('sha1');
    let length = 0;
    req.on('data', (chunk) => {
      length += chunk.length;
      hash.update(chunk);
    });
    req.on('end', () => res.end(`${length} ${hash.digest('hex')}`));
  },

  // Server-sent events: each line that is posted to /publish is one.
  '/events'(req, res) {
    res.writeHead(200, { 'Content-Type': 'text/event-stream' }).flushHeaders();
    listeners.push(res);
    res.on('close', () => (listeners = listeners.filter((other) => other !== res)));
  },

  '/publish'(req, res) {
    require('readline').createInterface({ input: req })
      .on('line', (line) => listeners.forEach((listener) => listener.write(`data: ${line}\n\n`)))
      .on('close', () => res.end());
  },

  '/break'(req, res) {
    res.write('the first half', () => req.socket.destroy());
  },
};

process.stdout._handle?.setBlocking(true);
const server = http.createServer((req, res) => {
  const route = routes[req.url.split('?')[0]];
  route ? route(req, res) : res.writeHead(404).end();
}).listen(port, host);

// What a graceful reload does to the connections of the old worker. The listener stays, as under cluster or PM2.
const answered = new Set();
server.on('request', (req, res) => {
  answered.delete(req.socket);
  res.on('finish', () => answered.add(req.socket));
});
server.on('connection', (socket) => socket.on('close', () => answered.delete(socket)));
process.on('SIGHUP', () => {
  answered.forEach((socket) => socket.destroy());
  fs.writeSync(1, 'RELOADED now\n');
});
