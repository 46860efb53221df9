package kafkaconn

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/IBM/sarama"
)

// MinProduceVersion is the first version of Produce with headers and sequence numbers.
const MinProduceVersion = 3

// ShortPause limits how long a request with a deadline waits when a broker throttles the client for exceeding a quota.
// Brokers limit the pauses for request_percentage to this, but not those for producer_byte_rate.
const ShortPause = time.Second

// ProduceConn is a connection for pipelined Produce requests, whose bodies the caller encodes. One goroutine at a time
// calls Begin and Send, and one other calls Await and Receive. After the first error it is closed, and only responses
// that had already been read are still returned.
type ProduceConn struct {
	conn    requester
	version int16         // of Produce
	expires bool          // the SASL session expires, so a write to conn may first reauthenticate
	timeout time.Duration // how long an outstanding request waits for the next response

	// Used by Begin and Send.
	sent uint32 // correlation ID of the next request

	// Used by Await and Receive.
	reader   *bufio.Reader
	received uint32 // correlation ID of the next response
	response []byte
	readErr  error

	mu           sync.Mutex
	err          error       // why the connection was closed
	outstanding  int         // requests that were sent and have no response yet
	waitingSince time.Time   // the later of the first outstanding request and the last response
	watchdog     *time.Timer // enforces timeout, more cheaply than a deadline per request; nil if not running
}

// DialProduce connects to a broker with a configuration from SaramaConfig, and selects the newest version of Produce,
// up to maxVersion, that the broker supports.
func DialProduce(conf *sarama.Config, address string, maxVersion int16) (*ProduceConn, error) {
	raw, err := toLeader(conf).Dial("tcp", address)
	if err != nil {
		return nil, err
	}
	c := &ProduceConn{
		conn:    requester{raw, conf.ClientID},
		expires: !raw.(*conn).reauthAt.IsZero(),
		timeout: conf.Net.ReadTimeout,
		reader:  bufio.NewReader(raw),
	}
	if err := c.negotiate(maxVersion); err != nil {
		_ = raw.Close()
		return nil, err
	}
	return c, nil
}

// negotiate sets c.version. It leaves the connection without a deadline, because the watchdog takes over.
func (c *ProduceConn) negotiate(maxVersion int16) error {
	if err := c.conn.SetDeadline(time.Now().Add(c.timeout)); err != nil {
		return err
	}
	version, err := produceVersion(c.conn, maxVersion)
	if err != nil {
		return err
	}
	c.version = version
	return c.conn.SetDeadline(time.Time{})
}

// produceVersion asks the broker for its range of versions of each API, and picks one for Produce.
func produceVersion(c requester, maxVersion int16) (int16, error) {
	d, err := c.roundTrip(apiVersions, 0, nil)
	if err != nil {
		return 0, err
	}
	if code := d.int16(); code != 0 {
		return 0, fmt.Errorf("request API versions: the broker returned error code %d", code)
	}
	for n := d.int32(); n > 0 && !d.truncated; n-- {
		key := d.int16()
		oldest := d.int16()
		newest := d.int16()
		if version := min(newest, maxVersion); key == apiProduce && version >= max(oldest, MinProduceVersion) {
			return version, nil
		}
	}
	if d.truncated {
		return 0, io.ErrUnexpectedEOF
	}
	return 0, sarama.ErrUnsupportedVersion
}

// Expires reports whether the SASL session expires. Send then sometimes renews it, which can take seconds.
func (c *ProduceConn) Expires() bool { return c.expires }

// Begin overwrites buf with the header of the next request. The caller appends the body.
func (c *ProduceConn) Begin(buf []byte) []byte {
	return c.conn.appendHeader(buf[:0], apiProduce, c.version, c.sent)
}

// Send writes a request. Receive reports a failure, in place of the response.
func (c *ProduceConn) Send(request []byte) {
	binary.BigEndian.PutUint32(request, uint32(len(request)-4))
	c.sent++
	c.mu.Lock()
	c.outstanding++
	if c.outstanding == 1 {
		c.waitingSince = time.Now()
	}
	failed := c.err != nil
	if c.watchdog == nil && !failed {
		c.watchdog = time.AfterFunc(c.timeout, c.checkProgress)
	}
	c.mu.Unlock()
	if failed {
		return
	}
	_, err := c.conn.Write(request)
	if err == nil && c.expires {
		err = c.conn.SetDeadline(time.Time{}) // clear the deadline that a reauthentication leaves behind
	}
	if err != nil {
		_ = c.fail(err)
	}
}

// checkProgress is the watchdog's callback. It closes the connection if a response is overdue. Otherwise it sets the
// watchdog to the time that is left or, if no response is expected, leaves it to the next Send to start a new one.
func (c *ProduceConn) checkProgress() {
	c.mu.Lock()
	left := c.timeout - time.Since(c.waitingSince)
	idle := c.outstanding == 0 || c.err != nil
	if idle {
		c.watchdog = nil
	} else if left > 0 {
		c.watchdog.Reset(left)
	}
	c.mu.Unlock()
	if !idle && left <= 0 {
		_ = c.fail(fmt.Errorf("no response within %v: %w", c.timeout, os.ErrDeadlineExceeded))
	}
}

// Await blocks until a response begins or the connection fails, even if no request is outstanding. A goroutine that
// waits here need not be woken for each request. If the session expires, Await returns immediately, because
// reauthentication reads from the connection itself.
func (c *ProduceConn) Await() {
	if c.expires || c.readErr != nil {
		return
	}
	if _, err := c.reader.Peek(1); err != nil {
		c.readErr = c.fail(err)
	}
}

// ProduceResult is a broker's response for one partition.
type ProduceResult struct {
	Topic      []byte // valid only during the callback
	Partition  int32
	Code       sarama.KError
	BaseOffset int64
}

// Receive reads the response to the oldest outstanding request, whose Send must have returned, and calls each for every
// partition in it. It returns for how long the broker asks the client to send nothing. After an error, the results
// passed to each are void.
func (c *ProduceConn) Receive(each func(ProduceResult)) (throttle time.Duration, err error) {
	if c.readErr != nil {
		return 0, c.readErr
	}
	err = c.readResponse()
	if err == nil {
		throttle, err = decodeProduceResponse(c.response, c.version, each)
	}
	if err != nil {
		c.readErr = c.fail(err)
		return 0, c.readErr
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.outstanding--
	if c.outstanding > 0 {
		c.waitingSince = time.Now().Add(throttle) // the broker reads no request until then
	}
	return throttle, nil
}

// readResponse reads the body of the next response into c.response.
func (c *ProduceConn) readResponse() error {
	// The header is a size and a correlation ID, of 4 bytes each. The size counts the ID and the body.
	header, err := c.reader.Peek(8)
	if err != nil {
		return err
	}
	size := int32(binary.BigEndian.Uint32(header))
	if size < 4 || size > sarama.MaxResponseSize || binary.BigEndian.Uint32(header[4:]) != c.received {
		return errors.New("the broker's response does not match the request")
	}
	c.received++
	_, _ = c.reader.Discard(len(header)) // cannot fail after Peek
	c.response = slices.Grow(c.response[:0], int(size-4))[:size-4]
	_, err = io.ReadFull(c.reader, c.response)
	return err
}

// decodeProduceResponse decodes versions 3 to 7.
func decodeProduceResponse(body []byte, version int16, each func(ProduceResult)) (throttle time.Duration, err error) {
	d := decoder{b: body}
	for topics := d.int32(); topics > 0 && !d.truncated; topics-- {
		topic := d.next(int(d.int16()))
		for partitions := d.int32(); partitions > 0 && !d.truncated; partitions-- {
			r := ProduceResult{Topic: topic}
			r.Partition = int32(d.int32())
			r.Code = sarama.KError(d.int16())
			r.BaseOffset = d.int64()
			d.int64() // log append time
			if version >= 5 {
				d.int64() // log start offset
			}
			each(r)
		}
	}
	throttle = time.Duration(d.int32()) * time.Millisecond
	if !d.consumedExactly() {
		return 0, errors.New("the broker's response is malformed")
	}
	return throttle, nil
}

// fail closes the connection and returns the first cause.
func (c *ProduceConn) fail(cause error) error {
	c.mu.Lock()
	first := c.err == nil
	if first {
		c.err = cause
		if c.watchdog != nil {
			c.watchdog.Stop()
		}
	}
	cause = c.err
	c.mu.Unlock()
	if first {
		_ = c.conn.Close()
	}
	return cause
}

// Closed reports whether the connection has failed or was closed. It may be called from any goroutine.
func (c *ProduceConn) Closed() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.err != nil
}

// Abandoned returns why the connection was closed if its broker had stopped responding, and otherwise nil. Unlike after
// other causes, a new connection to the same broker is unlikely to help.
func (c *ProduceConn) Abandoned() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if silent, ok := errors.AsType[*silentError](c.err); ok {
		return silent
	}
	return nil
}

// Abort is Close with the error that Receive returns for the outstanding requests.
func (c *ProduceConn) Abort(cause error) { _ = c.fail(cause) }

// Close closes the connection. It may be called from any goroutine.
func (c *ProduceConn) Close() { _ = c.fail(net.ErrClosed) }
