package tenure.spring;

import java.util.ArrayList;
import java.util.List;
import java.util.ListIterator;
import java.util.function.Consumer;
import org.springframework.transaction.TransactionStatus;
import tenure.spring.ComparedListener.Application;

/** Interprets a program of {@code tests/service/contract/programs/listeners.rs}. */
final class ListenerProgram implements Consumer<Application> {
  /** Begins the text of each row and each send. */
  static final String STEP = "step ";

  private record Step(int number, String operation, List<Step> body) {}

  private final String text;
  private final boolean usesJpa;
  private final List<Step> steps;

  private volatile boolean hasThrown;

  ListenerProgram(String text, boolean usesJpa) {
    this.text = text;
    this.usesJpa = usesJpa;
    steps = parse(List.of(text.replace("(", "( ").replace(")", " )").split(" ")).listIterator());
  }

  boolean hasThrown() {
    return hasThrown;
  }

  @Override
  public void accept(Application application) {
    try {
      run(steps, application, usesJpa);
    } catch (RuntimeException error) {
      hasThrown = true;
      throw error;
    }
  }

  @Override
  public String toString() {
    return (usesJpa ? "JPA: " : "JDBC: ") + text;
  }

  private static void run(List<Step> steps, Application application, boolean usesJpa) {
    Consumer<String> write = usesJpa ? application::save : application::insert;
    for (var step : steps) {
      switch (step.operation()) {
        case "write" -> {
          write.accept(STEP + step.number() + " sees " + Libraries.observe());
          application.send(STEP + step.number());
        }
        case "duplicate" -> write.accept("invalid");
        case "rollback" -> application.transact(TransactionStatus::setRollbackOnly);
        case "raise" -> throw new IllegalStateException("the program fails");
        case "nest(" -> application.transact(status -> run(step.body(), application, usesJpa));
        case "below(" -> run(step.body(), application, false);
        case "catch(" -> {
          try {
            run(step.body(), application, usesJpa);
          } catch (RuntimeException caught) {
            // The program continues.
          }
        }
        default -> throw new AssertionError("unknown operation " + step.operation());
      }
    }
  }

  private static List<Step> parse(ListIterator<String> words) {
    var steps = new ArrayList<Step>();
    while (words.hasNext()) {
      var word = words.next();
      if (word.equals(")")) {
        break;
      }
      steps.add(new Step(words.nextIndex(), word, word.endsWith("(") ? parse(words) : List.of()));
    }
    return steps;
  }
}
