package mysql

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-mysql-org/go-mysql/mysql"
	"github.com/google/uuid"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/snapshot"
	"github.com/outboxd/outboxd/source"
)

// Register tells the server that a replica is here (COM_REGISTER_SLAVE).
func (q *Session) Register(serverID uint32, user string) error {
	const host = "outboxd"
	b := make([]byte, 4, 64) // room for the packet header
	b = append(b, mysql.COM_REGISTER_SLAVE)
	b = binary.LittleEndian.AppendUint32(b, serverID)
	b = append(append(b, byte(len(host))), host...)
	b = append(append(b, byte(min(len(user), 255))), user[:min(len(user), 255)]...)
	b = append(b, 0)                            // no password: it would be shown to everybody
	b = append(b, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0) // port, rank, source id
	_ = q.SetDeadline(time.Now().Add(ConnectTimeout))
	defer func() { _ = q.SetDeadline(time.Time{}) }()
	q.ResetSequence()
	if err := q.WritePacket(b); err != nil {
		return fmt.Errorf("register as a replica: %w", err)
	}
	if _, err := q.ReadOKPacket(); err != nil {
		return fmt.Errorf("register as a replica: %w", err)
	}
	return nil
}

// Judge implements source.PositionValidator.
func (s *Source) Judge(ctx context.Context, from source.Position) error {
	if pair, joining := snapshot.PairOf(from); joining {
		_, err := s.validate(ctx, pair.Known)
		if err == nil {
			_, err = s.validate(ctx, pair.New)
		}
		return err
	}
	st, err := s.validate(ctx, from)
	if err == nil {
		_, err = s.adoptRenames(ctx, st)
	}
	return err
}

// validate checks one position, including what a stream would only notice at its first events.
func (s *Source) validate(ctx context.Context, from source.Position) (Start, error) {
	st, err := s.accept(ctx, from)
	if err == nil {
		err = s.probe(ctx, st)
	}
	return st, withSnapshotFix(from, err)
}

// accept reads a position that was saved, and judges it over a session of its own.
func (s *Source) accept(ctx context.Context, from source.Position) (Start, error) {
	at, err := Parse(from)
	if kind := from.Kind(); err != nil && kind != "" && kind != "my" && kind != "maria" {
		return Start{}, fault.Position(fault.CodeForeign, "give the new connector another OUTBOXD_NAME and its own OUTBOXD_CHECKPOINT, or go back to the old source", err,
			"the checkpoint is of another kind of database (%s), the source is MySQL or MariaDB", kind)
	}
	if err != nil {
		return Start{}, fault.Position(fault.CodeCheckpointUnreadable, "use the source and the version this checkpoint was written by, or see `outboxd checkpoint show`", err, "the stored position can't be read")
	}
	q, err := s.Connect(ctx)
	if err != nil {
		return Start{}, err
	}
	defer q.Disconnect()
	if s.server, err = s.ask(ctx, q); err != nil {
		return Start{}, err
	}
	if err := s.checkLease(); err != nil {
		return Start{}, err
	}
	return s.Validate(ctx, q, at)
}

// Open implements source.Source. The place is judged on a session of its own;
// then the dump's connection is set up as a replica sets it up.
func (s *Source) Open(ctx context.Context, from source.Position) (source.Stream, error) {
	if pair, joining := snapshot.PairOf(from); joining {
		return s.goOnJoining(ctx, pair)
	}
	st, err := s.accept(ctx, from)
	if err != nil {
		return nil, withSnapshotFix(from, err)
	}
	if st.at, err = s.adoptRenames(ctx, st); err != nil {
		return nil, err
	}
	var fresh *Source
	if st.at, fresh = s.compare(st.at); fresh != nil && st.at.snapshot == nil {
		return s.join(ctx, st, fresh)
	}
	rest, err := s.restOf(ctx, st)
	if err != nil {
		return nil, withSnapshotFix(from, err)
	}
	at := st.at
	st.at = at.WithSnapshot(nil)
	known := s
	if fresh != nil {
		known = s.part(at.HasTable)
	}
	log, err := known.openLog(ctx, st)
	if err != nil || rest == nil {
		return log, err
	}
	x := s.startSnapshot(ctx, at, rest, log)
	x.turn = fresh != nil // they are taken in when this is done
	return x, nil
}

// openLog streams the log from where it is to begin.
func (s *Source) openLog(ctx context.Context, at Start) (source.Stream, error) {
	dec, err := newDecoder(s, at, s.log)
	if err != nil {
		return nil, err
	}
	conn, checksummed, err := s.OpenDump(ctx, at)
	if err != nil {
		return nil, err
	}
	dec.Checksummed = checksummed
	reading, stop := context.WithCancel(context.Background())
	st := newStream(conn, dec, s.OpenDump, stop)
	st.silence, st.seek = s.cfg.Silence, s.SeekTimeout(at)
	s.answer(reading, dec, st.onRead)
	dec.recall = s.recall(reading, st.onRead)
	st.vouched = s.vouched()
	st.watch = s.startWatch(reading)
	if s.eager {
		st.step = time.Second
	}
	st.start()
	return st, nil
}

// OpenDump connects, and asks for the log on that connection.
func (s *Source) OpenDump(ctx context.Context, from Start) (conn net.Conn, checksummed bool, err error) {
	q, err := s.Connect(ctx)
	if err != nil {
		return nil, false, err
	}
	if checksummed, err = s.startDump(ctx, q, from); err != nil {
		_ = q.Close()
		return nil, false, err
	}
	return q.Conn.Conn.Conn, checksummed, nil
}

// startDump sets up the session and asks for the log. It reports whether events come with checksums
// until the log says something else.
func (s *Source) startDump(ctx context.Context, q *Session, from Start) (checksummed bool, err error) {
	if err := s.server.requireSame(ctx, q); err != nil {
		return false, fmt.Errorf("set up the dump: %w", err)
	}
	algorithm, err := q.QueryValue(ctx, "SELECT @@global.binlog_checksum")
	if err != nil {
		return false, fmt.Errorf("set up the dump: %w", err)
	}
	id := uuid.NewString()
	statements := []string{
		"SET @source_binlog_checksum = @@global.binlog_checksum, @master_binlog_checksum = @@global.binlog_checksum",
		fmt.Sprintf("SET @source_heartbeat_period = %d, @master_heartbeat_period = %[1]d", HeartbeatInterval.Nanoseconds()),
		fmt.Sprintf("SET @replica_uuid = '%s', @slave_uuid = '%[1]s'", id),
	}
	if from.at.MariaDB {
		statements = append(statements, "SET @mariadb_slave_capability = 4")
		if from.ByGTID {
			statements = append(statements, fmt.Sprintf("SET @slave_connect_state = '%s', @slave_gtid_strict_mode = 1", from.GTIDs))
		}
	}
	for _, statement := range statements {
		if _, err := q.Query(ctx, statement); err != nil {
			return false, fmt.Errorf("set up the dump: %w", err)
		}
	}
	serverID := from.serverID(s.cfg.ServerID)
	if err := q.Register(serverID, s.endpoint.user); err != nil {
		return false, s.server.privilegeError(err, "REPLICATION SLAVE")
	}
	command, err := dumpCommand(from, serverID)
	if err != nil {
		return false, err
	}
	q.ResetSequence()
	if err := q.WritePacket(command); err != nil {
		return false, fmt.Errorf("ask for the log: %w", err)
	}
	return algorithm != "NONE", nil
}

// dumpCommand is COM_BINLOG_DUMP, or COM_BINLOG_DUMP_GTID on MySQL.
func dumpCommand(from Start, serverID uint32) ([]byte, error) {
	b := make([]byte, 4, 128)
	if from.ByGTID && !from.at.MariaDB {
		parsed, err := Position{GTIDs: from.GTIDs}.GTIDSet()
		if err != nil {
			return nil, err
		}
		set := parsed.Encode()
		b = le.AppendUint16(append(b, mysql.COM_BINLOG_DUMP_GTID), from.flags())
		b = le.AppendUint32(b, serverID)
		b = le.AppendUint32(b, 0) // no file name
		b = le.AppendUint64(b, 4)
		b = le.AppendUint32(b, uint32(len(set)))
		return append(b, set...), nil
	}
	file, pos := from.file, from.Offset
	if from.ByGTID { // MariaDB starts at @slave_connect_state
		file, pos = "", 4
	}
	b = append(b, mysql.COM_BINLOG_DUMP)
	b = le.AppendUint32(b, uint32(pos))
	b = le.AppendUint16(b, from.flags())
	b = le.AppendUint32(b, serverID)
	return append(b, file...), nil
}

// CharsetTable asks for the table of a character set while the log is read.
func (s *Source) CharsetTable(name string) (CharsetTable, error) {
	ctx, cancel := context.WithTimeout(context.Background(), ConnectTimeout)
	defer cancel()
	q, err := s.Connect(ctx)
	if err != nil {
		return nil, err
	}
	defer q.Disconnect()
	return q.charsetTable(ctx, name)
}

// stream implements source.Stream. One goroutine owns the connection and
// frames packets itself in a buffer of its own. The server needs no word from
// us: while nobody takes a batch we don't read, and its dump thread waits.
type stream struct {
	ask     func(context.Context, Start) (net.Conn, bool, error) // for the log, once more
	vouched func() bool                                          // whether we are the only active reader
	mu      sync.Mutex                                           // guards conn against Close
	conn    net.Conn
	dec     *Decoder
	buf     []byte // buf[r:w] is read and not parsed
	r, w    int
	long    *largeEvent // an event of more than one packet, so far

	out      chan source.Batch
	received atomic.Int64  // when bytes last came, Unix nanoseconds
	bytes    atomic.Uint64 // that came
	closing  chan struct{}
	shut     sync.Once
	stop     context.CancelFunc // of what reads beside the stream
	watch    *monitor           // of what the server keeps; nil: nobody asks
	ended    chan struct{}      // closed when the goroutine is gone
	err      error              // why; readable once ended is closed

	caughtUp     bool // the server had nothing more at its last heartbeat
	toldCaughtUp bool
	handedAt     time.Time
	handedBytes  uint64
	step         time.Duration // idle progress: the longest wait
	silence      time.Duration // after which the server is gone
	seek         *SeekTimeout  // extends silence while the server may be seeking a GTID
}

const bufferBytes = 256 << 10

func newStream(conn net.Conn, dec *Decoder, ask func(context.Context, Start) (net.Conn, bool, error), stop context.CancelFunc) *stream {
	s := &stream{
		ask: ask, conn: conn, dec: dec, buf: make([]byte, bufferBytes), out: make(chan source.Batch),
		closing: make(chan struct{}), ended: make(chan struct{}), stop: stop, handedAt: time.Now(), step: idleInterval, silence: ReadTimeout,
	}
	s.onRead()
	dec.Flush = s.flush
	return s
}

func (s *stream) start() {
	go func() {
		defer close(s.ended)
		if s.watch != nil {
			defer s.watch.ended.Wait()
		}
		defer s.stop()
		defer func() { _ = s.connection().Close() }()
		s.err = s.run()
	}()
}

func (s *stream) onRead() { s.received.Store(time.Now().UnixNano()) }

var errClosed = errors.New("stream closed")

// Next implements source.Stream.
func (s *stream) Next(ctx context.Context) (source.Batch, error) {
	select {
	case b := <-s.out:
		return b, nil
	case <-s.ended:
		return source.Batch{}, s.err
	case <-ctx.Done():
		return source.Batch{}, context.Cause(ctx)
	}
}

// Confirm implements source.Stream. The server keeps no place for us, but it is asked what it has behind it.
func (s *stream) Confirm(pos source.Position) {
	if s.watch != nil {
		s.watch.confirm(pos)
	}
}

// Retention implements source.RetentionReporter.
func (s *stream) Retention() source.Retention {
	if s.watch == nil {
		return source.Retention{}
	}
	return s.watch.retention()
}

// LastReceived implements source.LastReceivedReporter.
func (s *stream) LastReceived() time.Time { return time.Unix(0, s.received.Load()) }

// ReceivedBytes implements source.ByteCounter.
func (s *stream) ReceivedBytes() uint64 { return s.bytes.Load() }

// Close implements source.Stream.
func (s *stream) Close(ctx context.Context) error {
	s.shut.Do(func() { close(s.closing) })
	s.stop()
	_ = s.connection().Close() // a dump has no end to say goodbye to
	select {
	case <-s.ended:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("close stream: %w", context.Cause(ctx))
	}
}

func (s *stream) run() error {
	for {
		err := s.parse()
		if errors.Is(err, ErrRewind) && !errors.Is(err, errClosed) {
			err = s.reopen()
		}
		if err != nil {
			return err
		}
		if err := s.progress(); err != nil {
			return err
		}
		if err := s.read(); err != nil {
			return err
		}
	}
}

// MaxPacketSize is the largest packet; one of that size goes on in the next.
const MaxPacketSize = 1<<24 - 1

// parse takes every complete packet in the buffer and hands batches over.
func (s *stream) parse() error {
	for b := s.cut(); b != nil; b = s.cut() {
		if err := s.take(b); err != nil {
			return errors.Join(s.flush(), err) // what was committed before it is not held up
		}
		if s.dec.BatchDue() {
			if err := s.flush(); err != nil {
				return err
			}
		}
	}
	s.caughtUp = s.caughtUp || s.recent()
	if s.caughtUp && s.dec.last.kind != 0 { // a busy server sends no heartbeat
		s.endSeek()
	}
	return s.flush()
}

// cut gives the next packet, which holds until more is read; nil: it is not here as a whole.
func (s *stream) cut() []byte {
	if s.w-s.r < 4 {
		return nil
	}
	end := 4 + int(Uint24(s.buf[s.r:]))
	if s.w-s.r < end {
		s.grow(end)
		return nil
	}
	b := s.buf[s.r+4 : s.r+end]
	s.r += end
	return b
}

// await gives the next packet once it is here.
func (s *stream) await() ([]byte, error) {
	for {
		if b := s.cut(); b != nil {
			return b, nil
		}
		if err := s.read(); err != nil {
			return nil, err
		}
	}
}

// take acts on a packet.
func (s *stream) take(b []byte) error {
	if len(b) == MaxPacketSize || s.long != nil {
		return s.piece(b)
	}
	return s.packet(b)
}

// recent reports whether all that came is read and the last event is of this
// moment: on a server that always writes something no heartbeat tells the log's end.
func (s *stream) recent() bool {
	age := time.Since(time.Unix(int64(s.dec.seconds), 0))
	return s.r == s.w && age.Abs() < 2*time.Second
}

// grow makes room for n bytes at the buffer's start.
func (s *stream) grow(n int) {
	if n <= len(s.buf)-s.r {
		return
	}
	b := s.buf
	if n > len(b) {
		b = make([]byte, n)
	}
	s.w = copy(b, s.buf[s.r:s.w])
	s.r, s.buf = 0, b
}

func (s *stream) packet(b []byte) error {
	switch {
	case len(b) == 0:
		return ErrTruncated
	case b[0] == 0:
		if len(b) > 5 {
			kind := b[5]
			s.caughtUp = kind == EventHeartbeat || kind == EventHeartbeatV2 || (s.caughtUp && kind == EventRotate)
			if kind == EventHeartbeat {
				s.endSeek()
			}
		}
		return s.placed(s.dec.Decode(b[1:]))
	case b[0] == 0xff && len(b) >= 3:
		return s.serverError(b)
	case b[0] == 0xfe:
		return errEnded
	}
	return fmt.Errorf("read the log: packet of type %d is not known", b[0])
}

var errEnded = errors.New("read the log: the server ended the dump")

// placed tells where the log was read when an event failed.
func (s *stream) placed(err error) error {
	if err == nil {
		return nil
	}
	return s.dec.Classify(fmt.Errorf("read the log behind %s:%d: %w", s.dec.at.File, s.dec.at.Offset, err))
}

func (s *stream) serverError(b []byte) error {
	err := fmt.Errorf("read the log: the server ended the dump: %w", ParseErrorPacket(b))
	switch code, left := ErrorCode(err), gtidModeError(err); {
	case s.dec.at.MariaDB && IsTruncatedBinlog(err):
		return truncatedBinlogError(s.dec.file, err)
	case left != nil:
		return left
	case code == mysql.ER_MASTER_FATAL_ERROR_READING_BINLOG:
		return s.dec.Classify(err)
	case code == errSameServerID && s.vouched != nil && s.vouched(): // else it is our own successor
		return fault.Config(fault.CodeServerID, "give one of them another id: OUTBOXD_MYSQL_SERVER_ID here, server_id there; that of a connector is made from its OUTBOXD_NAME and its source", err,
			"another replica with our server id has connected, and the server lets one of them read")
	}
	return err
}

// errSameServerID is ER_SLAVE_SAME_ID of MariaDB. MySQL tells replicas apart by a uuid, and ours is a new one each time.
const errSameServerID = 4052

// ParseErrorPacket reads an error packet: code, then a state behind '#', then the text.
func ParseErrorPacket(b []byte) error {
	if len(b) < 3 {
		return ErrTruncated
	}
	text := b[3:]
	if len(text) >= 6 && text[0] == '#' {
		text = text[6:]
	}
	return mysql.NewError(le.Uint16(b[1:]), string(text))
}

func (s *stream) flush() error {
	for {
		b, ok := s.dec.NextBatch()
		if !ok {
			return nil
		}
		b.CaughtUp = s.caughtUp
		if err := s.hand(b); err != nil {
			return err
		}
	}
}

func (s *stream) hand(b source.Batch) error {
	select {
	case s.out <- b:
		s.toldCaughtUp = b.CaughtUp
		if b.Position != "" {
			s.handedAt, s.handedBytes = time.Now(), s.dec.logBytes
		}
		return nil
	case <-s.closing:
		return errClosed
	}
}

// progress hands over a batch without rows: the log moved on, or its end was reached (I2).
func (s *stream) progress() error {
	now := time.Now()
	s.dec.warnOfUndecidedXA(now)
	if err := s.dec.checkPresence(now); err != nil {
		return err
	}
	if !s.dec.idle() {
		return nil
	}
	caughtUp := s.caughtUp && s.dec.tx == nil
	if s.dec.moved && (s.dec.logBytes-s.handedBytes >= idleBytes || time.Since(s.handedAt) >= s.step) {
		s.dec.moved = false
		return s.hand(source.Batch{Position: s.dec.Position(), CaughtUp: caughtUp})
	}
	if caughtUp && !s.toldCaughtUp {
		return s.hand(source.Batch{CaughtUp: true})
	}
	return nil
}

// read waits for bytes; a server that sends not even a heartbeat is gone.
func (s *stream) read() error {
	if s.r == s.w {
		s.r, s.w = 0, 0
		if len(s.buf) > 8*bufferBytes && s.long == nil {
			s.buf = make([]byte, bufferBytes)
		}
	}
	if len(s.buf)-s.w < bufferBytes/8 {
		s.w = copy(s.buf, s.buf[s.r:s.w])
		s.r = 0
	}
	silence := s.seek.extend(s.silence)
	_ = s.conn.SetReadDeadline(time.Now().Add(silence))
	n, err := s.conn.Read(s.buf[s.w:])
	if n > 0 {
		s.w += n
		s.onRead()
		s.bytes.Add(uint64(n))
		return nil
	}
	var timeout net.Error
	select {
	case <-s.closing:
		return errClosed
	default:
	}
	switch {
	case err == nil:
		return nil
	case errors.As(err, &timeout) && timeout.Timeout():
		s.seek.expired(silence)
		return fmt.Errorf("read the log: nothing came for %s, not even a heartbeat", silence)
	case errors.Is(err, io.EOF):
		return errors.New("read the log: the server closed the connection")
	}
	return fmt.Errorf("read the log: %w", err)
}
