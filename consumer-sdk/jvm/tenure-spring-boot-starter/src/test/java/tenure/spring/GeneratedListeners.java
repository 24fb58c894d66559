package tenure.spring;

import static org.assertj.core.api.Assertions.assertThat;

import java.util.ArrayList;
import java.util.Comparator;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.TreeMap;
import java.util.function.Predicate;
import java.util.stream.IntStream;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.MethodSource;
import tenure.spring.ComparedListener.Form;
import tenure.spring.ComparedListener.Handler;
import tenure.spring.ComparedListener.Intake;

/**
 * Compares the listeners that {@code tests/service/contract/programs/listeners.rs} has generated.
 */
class GeneratedListeners extends Comparison {
  private static final List<String> PROGRAMS = System.getenv("PROGRAMS").lines().toList();

  /** Each round has at most 60 listeners. The rounds alternate between JPA and JDBC. */
  private static final int ROUND_COUNT = 2 * ((PROGRAMS.size() + 119) / 120);

  /** Its size shares no factor with the numbers of intakes and handlers, so all are combined. */
  private static final List<Form> FORMS = List.of(Form.PLAIN, Form.ANNOTATED);

  /** What the valid records leave, also when Spring Kafka recovers them with their batch. */
  private static final Set<String> OF_NEIGHBORS = Set.of("a", "z", "recovered a", "recovered z");

  private static final Map<String, Integer> COUNTS = new TreeMap<>();

  static IntStream rounds() {
    return IntStream.range(0, ROUND_COUNT);
  }

  @AfterAll
  static void printCounts() {
    System.out.println("generated listeners: " + COUNTS);
  }

  @ParameterizedTest
  @MethodSource("rounds")
  void listenersLeaveWhatTheyLeaveOnSpringKafka(int round) throws Exception {
    var usesJpa = round % 2 == 0;
    var manager = usesJpa ? Jpa.class : Jdbc.class;
    var listeners =
        IntStream.range(
                round * PROGRAMS.size() / ROUND_COUNT, (round + 1) * PROGRAMS.size() / ROUND_COUNT)
            .mapToObj(index -> listener(index, usesJpa))
            .toList();
    var references = new ArrayList<>(listeners);
    listeners.forEach(each -> divided(each).ifPresent(references::add));
    sendRecords(references);

    var kafka = onSpringKafka(references, manager);
    var throwing =
        listeners.stream().filter(each -> ((ListenerProgram) each.body()).hasThrown()).toList();
    var tenure = onTenure(listeners, manager);

    var differences = new ArrayList<String>();
    for (var listener : listeners) {
      var hasThrown = throwing.contains(listener);
      var pair = new Pair(listener, hasThrown, kafka.get(listener), tenure.get(listener));
      if (!hasThrown && pair.hasFailed()) {
        var reference = divided(listener).orElse(listener);
        pair = new Pair(listener, false, kafka.get(reference), pair.tenure());
      }

      COUNTS.merge(pair.category(), 1, Integer::sum);
      if (!pair.isPermitted()) {
        differences.add(pair.toString());
      }
    }
    differences.sort(Comparator.comparing(String::length));
    assertThat(differences).isEmpty();
  }

  private static ComparedListener listener(int index, boolean usesJpa) {
    return new ComparedListener(
        "p" + index,
        FORMS.get(index % FORMS.size()),
        Intake.values()[index % Intake.values().length],
        Handler.values()[index % Handler.values().length],
        new ListenerProgram(PROGRAMS.get(index), usesJpa));
  }

  /**
   * Returns the record listener that a batch listener must equal after it has caught a failure.
   *
   * <p>A caught statement aborts an annotated batch, so the next record throws. Spring Kafka then
   * recovers that valid record and loses the earlier ones, whereas Tenure divides the batch.
   */
  private static Optional<ComparedListener> divided(ComparedListener batch) {
    if (batch.form() != Form.ANNOTATED || batch.intake() != Intake.INDEXED_BATCH) {
      return Optional.empty();
    }
    return Optional.of(
        new ComparedListener(
            batch.id() + "divided", batch.form(), Intake.RECORD, batch.handler(), batch.body()));
  }

  /** Both results of a listener, and whether its program has thrown under Spring Kafka. */
  private record Pair(ComparedListener listener, boolean hasThrown, Result kafka, Result tenure) {
    String category() {
      if (tenure.stop().isEmpty()) {
        return listener.form() + " completed";
      }
      return listener.form()
          + (isUnhandled() ? " stopped without a handler" : " stopped with a remedy");
    }

    boolean isPermitted() {
      if (tenure.stop().isPresent()) {
        return (isUnhandled() || namesRemedy())
            && tenure.equals(new Result(1, List.of("a"), List.of(), tenure.stop()));
      }

      // A failure has undone the only transaction of an annotated listener.
      var isUndone = listener.form() == Form.ANNOTATED && hasFailed();
      Predicate<String> isKept =
          text ->
              !OF_NEIGHBORS.contains(text) && !(isUndone && text.startsWith(ListenerProgram.STEP));
      var rows = new ArrayList<>(kafka.rows().stream().distinct().filter(isKept).toList());
      var sends = kafka.sends().stream().distinct().filter(isKept).toList();

      // Only here does an error handler get a whole batch, whose remainder it then drops.
      var mayDropRest = listener.form() == Form.PLAIN && listener.handler() == Handler.LISTENER;
      rows.add(0, "a");
      rows.add("z");
      return (mayDropRest && tenure.equals(kafka))
          || (tenure.rows().equals(rows) && tenure.sends().equals(sends));
    }

    /** An annotated listener can also fail in its commit. Each program begins with a write. */
    private boolean hasFailed() {
      return hasThrown
          || kafka.rows().stream().noneMatch(row -> row.startsWith(ListenerProgram.STEP));
    }

    /** Spring Kafka drops such a record after ten attempts. The startup report has the remedy. */
    private boolean isUnhandled() {
      return listener.handler() == Handler.NONE && hasFailed();
    }

    private boolean namesRemedy() {
      var error = tenure.stop().orElseThrow();
      return switch (listener.form()) {
        case PLAIN -> false;
        case ANNOTATED -> hasFailed() && error.contains("catch that exception outside");
      };
    }
  }
}
