package app

import (
	"context"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/internal/base/retry"
	"github.com/outboxd/outboxd/internal/delivery/recovery"
	"github.com/outboxd/outboxd/internal/pipeline"
)

const (
	// The forecast is made after the first events, and then at intervals that grow to maxForecastInterval.
	minForecastInterval = 2 * time.Second
	maxForecastInterval = time.Hour
	// forecastScanTime suffices for the small table of an application that deletes its rows early.
	forecastScanTime = 200 * time.Millisecond
	forecastTimeout  = time.Minute
)

// watchRecoverability warns, until ctx ends, if an automatic recovery would not work. Publishing continues, because the
// log loses nothing.
func (conn *Connector) watchRecoverability(ctx context.Context) {
	var examined pipeline.Status
	for interval := minForecastInterval; retry.Sleep(ctx, interval) == nil; {
		s := conn.Status()
		unchanged := examined.State != "" && examined.UnsavedEvents == 0 && s.EventsDelivered == examined.EventsDelivered
		if s.State != pipeline.Active || unchanged {
			continue
		}
		examined = s
		if s.EventsDelivered > 0 {
			interval = min(8*interval, maxForecastInterval)
		}
		conn.logForecast(ctx)
	}
}

func (conn *Connector) logForecast(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, forecastTimeout)
	defer cancel()
	forecast, err := recovery.Predict(ctx, conn.config, recovery.ForecastOptions{ScanTime: forecastScanTime})
	if err != nil {
		conn.log.Debug("examine whether an automatic recovery would work", zap.Error(err))
	}
	for _, o := range forecast.Obstacles {
		log, verdict := conn.log.Warn, "may not work"
		switch {
		case o.Certain:
			verdict = "would not work"
		case o.Passing:
			log = conn.log.Debug
		}
		log("OUTBOXD_ON_LOST_POSITION=recover "+verdict+": "+o.Found, zap.String("fix", o.Fix))
	}
}
