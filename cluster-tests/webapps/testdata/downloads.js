// Express sends assets, and files behind a login: node downloads.js HOST:PORT DIRECTORY
const express = require('express');
const [host, port] = process.argv[2].split(':'), dir = process.argv[3], app = express();

app.use('/static', express.static(dir));
app.get('/:header/:file', (request, response) => {
  const user = request.get(request.params.header)?.slice(-2);
  if (!user) return response.status(401).send('log in');
  response.download(dir + '/' + (request.params.file === 'own' ? user : 'shared'), {maxAge: '1h'});
});
app.listen(port, host);
