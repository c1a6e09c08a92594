package teamview

import "time"

func init() { answerTime, askAgainAfter = 6*time.Second, 10*time.Second }
