'use strict';
// Everything that comes from the connector is inserted as text, never as markup.

const $ = id => document.getElementById(id);

function setText(id, text) {
  if ($(id).textContent !== String(text)) $(id).textContent = text;
}

function element(tag, className, ...children) {
  const e = document.createElement(tag);
  if (className) e.className = className;
  e.append(...children); // a string becomes a text node
  return e;
}

const number = n => new Intl.NumberFormat('en').format(Math.round(n));
const plural = (n, noun) => number(n) + ' ' + noun + (n === 1 ? '' : 's');
const clock = time => new Date(time).toLocaleTimeString('en-GB');
const elapsed = (time, now) => duration(Math.max(0, Date.parse(now) - Date.parse(time)) / 1000);

function byteSize(n) {
  let unit = 0;
  for (; n >= 1024 && unit < 4; unit++) n /= 1024;
  return (unit ? n.toFixed(1) : n) + ' ' + ['B', 'KiB', 'MiB', 'GiB', 'TiB'][unit];
}

function duration(s) {
  if (s < 1) return Math.round(s * 1000) + ' ms';
  if (s < 10) return s.toFixed(1) + ' s';
  if (s < 60) return Math.floor(s) + ' s';
  if (s < 3600) return Math.floor(s / 60) + ' min ' + Math.floor(s % 60) + ' s';
  if (s < 172800) return Math.floor(s / 3600) + ' h ' + Math.floor(s % 3600 / 60) + ' min';
  return Math.floor(s / 86400) + ' days';
}

// renderList leaves an unchanged list alone, so that focus and selection survive.
function renderList(id, items, render) {
  const list = $(id), key = JSON.stringify(items);
  if (list.dataset.key === key) return;
  list.dataset.key = key;
  list.replaceChildren(...items.map(render));
}

const stateLabels = {active: 'Active', standby: 'Standby', starting: 'Starting', waiting: 'Retrying', recovering: 'Recovering', draining: 'Stopping', paused: 'Paused', held: 'Held', stopped: 'Stopped'};

function severity(s) {
  const active = s.state === 'active';
  if (['stopped', 'held', 'waiting'].includes(s.state) || active && !s.ready) return 'bad';
  if (s.paused || s.recovery || active && (s.blocked || s.save_error || s.parked || s.todo)) return 'warn';
  if (s.state === 'standby' && !s.ready) return 'warn';
  return active ? 'good' : 'neutral';
}

// An active instance holds the lease, but may be publishing nothing.
function stateLabel(s) {
  if (s.state === 'active' && !s.ready) return 'Not ready';
  if (s.state === 'active' && s.blocked) return 'Waiting';
  if (s.state === 'active' && severity(s) !== 'good') return 'Needs attention';
  return stateLabels[s.state] || s.state;
}

let announced = '';

/**
 * Shows what happened, a sentence per line, and the steps of the fix with the next command highlighted.
 * @param {{details: ?string[], steps: ?{text: string, commands?: string[]}[], next: string}} explanation
 * @returns {void}
 */
function renderExplanation({details, steps, next}) {
  const command = text => element('code', text === next ? 'mono command next' : 'mono command', text);
  renderList('detail', details || [], text => element('p', '', text));
  renderList('todo', steps || [], step => element('li', '', step.text || 'Run:', ...(step.commands || []).map(command)));
}

function renderSummary(s, now) {
  const since = new Date(s.since).toLocaleString('en-GB', {day: 'numeric', month: 'short', hour: '2-digit', minute: '2-digit'});
  $('hero').dataset.severity = severity(s);
  setText('state', stateLabel(s));
  setText('since', s.since ? `for ${elapsed(s.since, now)}, since ${since}` : '');
  setText('headline', s.headline);
  const o = s.in_flight.oldest;
  setText('oldest', !o ? '' : `Longest in flight: event ${o.id} for ${o.topic}${o.partition === undefined ? '' : '/' + o.partition}, ` +
    `${elapsed(o.since, now)}, ${plural(o.tries, 'failed attempt')}${o.error ? ', last error: ' + o.error : ''}`);

  // A screen reader hears each change of state once.
  const key = [s.state, s.ready, s.error?.text].join('|');
  if (announced && key !== announced) setText('announce', s.sentence);
  announced = key;
}

function renderPositions(s, now) {
  for (const [id, time] of [['read', s.last.read], ['settled', s.last.delivered], ['saved', s.last.saved]]) {
    setText(id, s.positions[id + '_text'] || (s.state === 'active' ? 'none yet' : 'unknown'));
    setText(id + '-at', time ? elapsed(time, now) + ' ago' : '');
    $(id).title = s.positions[id]; // encoded, for checkpoint set --to
  }
}

// renderChart draws one field of the samples in a 300 by 80 view box, which spans one to ten minutes. Its
// height stands for at least minScale, so that a negligible value does not look like a peak.
function renderChart(field, name, samples, format, minScale) {
  const max = Math.max(0, ...samples.map(s => s[field]));
  setText(field + '-max', 'max ' + format(max));
  if (!samples.length) return;
  const end = Date.parse(samples.at(-1).at);
  const minutes = Math.min(10, Math.max(1, Math.round((end - Date.parse(samples[0].at)) / 60000)));
  setText(field + '-start', minutes + ' min ago');
  const points = samples.map(s => [300 - (end - Date.parse(s.at)) / (200 * minutes), 76 - 70 * s[field] / Math.max(max, minScale)]).filter(([x]) => x >= 0);
  const line = points.map(([x, y]) => x.toFixed(1) + ' ' + y.toFixed(1)).join('L');
  const path = (className, d) => {
    const p = document.createElementNS('http://www.w3.org/2000/svg', 'path');
    p.setAttribute('class', className);
    p.setAttribute('d', d);
    return p;
  };
  const svg = $(field + '-chart');
  svg.replaceChildren(path('area', `M${points[0][0].toFixed(1)} 80L${line}L300 80Z`), path('line', 'M' + line));
  svg.setAttribute('aria-label', `${name} over the last ${plural(minutes, 'minute')}, at most ${format(max)}`);
}

function retentionNote(source, now) {
  if (!source) return 'not measured yet';
  if (source.seconds_to_limit !== undefined) return duration(source.seconds_to_limit) + ' to the limit at the current rate';
  if (source.oldest_transaction) return 'open transaction: ' + source.oldest_transaction.name;
  return `checked ${elapsed(source.asked_at, now)} ago`;
}

// Beside a problem, "caught up" would read as if all were well. Parked events have no lag, but are not published.
function lagText(s) {
  if (s.caught_up && s.parked) return plural(s.parked.events, 'event') + ' parked';
  if (s.caught_up) return severity(s) === 'good' ? 'caught up' : duration(0);
  return s.state !== 'active' && !s.positions.saved ? '–' : duration(s.lag_seconds);
}

function renderCounters(s, samples, now) {
  const rate = n => number(n) + ' events/s';
  setText('lag', lagText(s));
  setText('rate', rate(samples.at(-1)?.rate ?? 0));
  renderChart('lag', 'Lag', samples, duration, 1);
  renderChart('rate', 'Throughput', samples, rate, 1);
  const counted = s.caught_up || s.in_flight.events > 0;
  setText('flight', counted ? number(s.in_flight.events) : '–');
  setText('flight-size', counted ? byteSize(s.in_flight.bytes) : 'unread events are not counted');
  setText('unsaved', number(s.unsaved_events));
  setText('unsaved-note', s.save_error ? 'saves are failing' : 'a crash would resend these');
  setText('delivered', number(s.counts.delivered));
  setText('retained', s.source ? byteSize(s.source.retained_bytes) : '–');
  setText('retained-note', retentionNote(s.source, now));
  $('parked-card').hidden = $('parked-list').hidden = !s.parked;
  if (s.parked) {
    setText('parked', number(s.parked.events));
    setText('parked-note', `in ${number(s.parked.aggregates)} ${s.parked.aggregates === 1 ? 'entry' : 'entries'}`);
  }
}

const cell = (className, ...children) => element('td', className, ...children);
const row = (...cells) => element('tr', '', ...cells);

/**
 * Returns a row for a table body. Its cells carry the columns' headings, which a narrow screen shows beside them.
 * @param {string} bodyId
 * @param {...HTMLElement} cells
 * @returns {HTMLElement}
 */
function labelledRow(bodyId, ...cells) {
  const headings = document.getElementById(bodyId).parentElement.querySelectorAll('th');
  cells.forEach((c, i) => { c.dataset.label = headings[i].textContent; });
  return row(...cells);
}

function eventRow(e) {
  const id = cell('mono', e.id);
  if (e.rejected) id.append(element('span', 'rejected', 'rejected: ' + e.rejected));
  if (e.payload !== undefined) id.append(element('details', '', element('summary', '', 'payload'), element('pre', '', e.payload)));
  const key = e.no_key ? element('span', 'muted', e.no_key) : e.key || '';
  return labelledRow('events',
    cell('', clock(e.at)), cell('mono', e.topic), cell('mono', e.type || ''), cell('mono', key), id, cell('num', e.size || !e.rejected ? byteSize(e.size) : ''));
}

const topicRow = t => row(cell('mono', t.topic), cell('num', number(t.delivered)));
const logItem = l => element('li', '', element('p', 'muted', clock(l.at) + (l.code ? ' · ' + l.code : '')), element('p', '', l.text));
const parkedRow = e => labelledRow('parked-entries',
  cell('mono', e.since.slice(0, 19).replace('T', ' ') + ' UTC'), cell('mono', e.id || e.topic + ' (key hidden)'), cell('', e.reason), cell('num', number(e.events)));

function render(message) {
  const s = message.status;
  document.documentElement.dataset.state = s.state;
  renderSummary(s, message.at);
  renderExplanation(message.explanation);
  setText('source', message.source || '–');
  setText('sink', message.sink || '–');
  renderPositions(s, message.at);
  renderCounters(s, message.samples, message.at);
  for (const [id, placeholder, items, renderItem] of [
    ['topics', 'no-topics', message.topics, topicRow],
    ['lines', 'no-lines', message.lines.filter(l => !l.earlier), logItem],
    ['parked-entries', 'no-parked', s.parked?.entries || [], parkedRow],
    ['events', 'no-events', message.events, eventRow],
  ]) {
    $(placeholder).hidden = items.length > 0;
    renderList(id, items, renderItem);
  }
  setText('no-lines', s.error ? 'None besides the error above.' : 'None.');
  const earlier = message.lines.filter(l => l.earlier);
  $('earlier').hidden = earlier.length === 0;
  setText('earlier-count', `${number(earlier.length)} earlier`);
  renderList('earlier-lines', earlier, logItem);
}

function setLive(on, text) {
  $('live').className = 'live ' + (on ? 'on' : 'off');
  setText('live-text', text);
}

let lastMessage = Date.now();
let lastHeadline = $('headline').textContent;

// renderOffline grays the page out, and replaces what it says of the present. The next message undoes that.
function renderOffline() {
  const headline = 'This page has lost contact with outboxd.';
  document.documentElement.dataset.live = 'no';
  setLive(false, 'reconnecting');
  $('hero').dataset.severity = 'neutral';
  setText('state', 'No contact');
  setText('since', 'for ' + duration((Date.now() - lastMessage) / 1000));
  setText('headline', headline);
  for (const id of ['lag', 'rate']) setText(id, '–');
  setText('oldest', '');
  renderExplanation({
    details: ['The process may have stopped.', `The figures below are from ${clock(lastMessage)}, when it said: ${lastHeadline}`],
    steps: [],
    next: '',
  });
  announced = 'offline';
  setText('announce', headline);
}

function connect() {
  const feed = new EventSource('/events');
  feed.onmessage = m => {
    const message = JSON.parse(m.data);
    lastMessage = Date.now();
    lastHeadline = message.headline;
    render(message);
    setLive(true, 'live');
    document.documentElement.dataset.live = 'yes';
  };
  feed.onerror = () => {
    renderOffline();
    if (feed.readyState === EventSource.CLOSED) setTimeout(connect, 3000); // the browser gives up after any status but 200
  };
}

connect();
// A frozen process or a lost network ends no connection, so silence counts too.
setInterval(() => {
  if (document.documentElement.dataset.live === 'no' || Date.now() - lastMessage > 6000) renderOffline();
}, 1000);
