package tenure.spring;

import java.util.ArrayList;
import javax.sql.DataSource;
import org.apache.ibatis.annotations.Select;
import org.apache.ibatis.logging.nologging.NoLoggingImpl;
import org.apache.ibatis.mapping.Environment;
import org.apache.ibatis.session.Configuration;
import org.apache.ibatis.session.SqlSessionFactoryBuilder;
import org.mybatis.spring.SqlSessionTemplate;
import org.mybatis.spring.transaction.SpringManagedTransactionFactory;
import org.springframework.transaction.support.TransactionSynchronizationManager;

/** What libraries learn when they query the state of the thread's transaction. */
final class Libraries {
  interface Dice {
    @Select("SELECT random()")
    double roll();
  }

  static final Dice DICE = mapper();

  private Libraries() {}

  /** Returns {@code none} outside any transaction. */
  static String observe() {
    var facts = new ArrayList<String>();
    if (TransactionSynchronizationManager.isActualTransactionActive()) {
      facts.add("actual");
    }
    if (TransactionSynchronizationManager.isSynchronizationActive()) {
      facts.add("synchronized");
    }
    if (TransactionSynchronizationManager.isCurrentTransactionReadOnly()) {
      facts.add("read-only");
    }
    if (TransactionSynchronizationManager.getCurrentTransactionName() != null) {
      facts.add(TransactionSynchronizationManager.getCurrentTransactionName());
    }

    // MyBatis keeps its session and its results for as long as the thread is synchronized.
    var first = DICE.roll();
    if (DICE.roll() == first) {
      facts.add("cached");
    }
    return facts.isEmpty() ? "none" : String.join(" ", facts);
  }

  private static Dice mapper() {
    var pool = World.SHARED.getBean(DataSource.class);
    var configuration =
        new Configuration(new Environment("test", new SpringManagedTransactionFactory(), pool));
    configuration.setLogImpl(NoLoggingImpl.class);
    configuration.addMapper(Dice.class);
    return new SqlSessionTemplate(new SqlSessionFactoryBuilder().build(configuration))
        .getMapper(Dice.class);
  }
}
