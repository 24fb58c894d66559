package tenure.spring;

import java.util.Map;
import tenure.spring.TenureServices.State;

/** The health of all services, independent of the version of Spring Boot. */
record ServiceHealth(String status, Map<String, ?> details) {
  /** As {@code /ready?work}. */
  static ServiceHealth ofRollout(TenureServices services) {
    var halts = services.rolloutHalts();
    return halts.isEmpty() ? of(services.states()) : new ServiceHealth("OUT_OF_SERVICE", halts);
  }

  static ServiceHealth of(Map<String, State> states) {
    if (states.containsValue(State.FAILED)) {
      return new ServiceHealth("DOWN", states);
    }
    if (states.containsValue(State.NOT_READY)) {
      return new ServiceHealth("OUT_OF_SERVICE", states);
    }
    return new ServiceHealth(states.containsValue(State.READY) ? "UP" : "UNKNOWN", states);
  }
}
