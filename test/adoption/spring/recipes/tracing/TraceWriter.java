package com.example.accounts;

import io.micrometer.tracing.Tracer;
import io.micrometer.tracing.propagation.Propagator;
import jakarta.persistence.PrePersist;
import java.util.HashMap;
import java.util.Map;

class TraceWriter {
  private final Tracer tracer;
  private final Propagator propagator;

  TraceWriter(Tracer tracer, Propagator propagator) {
    this.tracer = tracer;
    this.propagator = propagator;
  }

  @PrePersist
  void addTrace(OutboxEvent event) {
    var context = tracer.currentTraceContext().context();
    if (context != null) {
      var headers = new HashMap<String, String>();
      propagator.inject(context, headers, Map::put);
      event.traceparent = headers.get("traceparent");
    }
  }
}
