package client

import "context"

// DefaultTimeZone returns the time zone that the server gives a session that asks for none. It needs a connection of
// its own, because a session cannot read a default that its startup parameters have overridden.
func (c Client) DefaultTimeZone(ctx context.Context) (string, error) {
	cfg, err := c.config(nil)
	if err != nil {
		return "", err
	}
	delete(cfg.RuntimeParams, "timezone")
	conn, err := c.open(ctx, cfg)
	if err != nil {
		return "", err
	}
	defer Close(conn)
	return conn.PgConn().ParameterStatus("TimeZone"), nil
}
