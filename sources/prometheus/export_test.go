package prometheus

import "time"

// PretendClockWasSetBack makes the usage reader's position look that much later than it is.
func (p *Prometheus) PretendClockWasSetBack(by time.Duration) { p.setBack.Store(int64(by)) }
